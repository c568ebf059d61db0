// Shows a terminal with xterm.js, for nodes and for the serial ports of guests.
const MAX_PASTE = 4 << 20;  // bytes, as MAX_KEYS in clusterd/web/terminal/session.py
const PIECE = /.{1,4096}/gsu;  // whole characters that fit into one message, however they are escaped
const THEME = {background: "#15181c", foreground: "#d5dae0"};

// Return a terminal that fills `view`. send: receives typed and pasted text, in pieces. state: shows refusals.
export async function openTerminal(view, state, send) {
  const files = ["xterm/lib/xterm.mjs", "xterm-fit/lib/addon-fit.mjs"];
  const [{Terminal}, {FitAddon}] = await Promise.all(files.map((file) => import(`${view.dataset.assets}/${file}`)));
  const options = {fontFamily: "ui-monospace, monospace", fontSize: 14, scrollback: 5000, minimumContrastRatio: 4.5};
  const terminal = new Terminal({...options, theme: THEME}), fitter = new FitAddon();
  terminal.loadAddon(fitter);
  terminal.open(view);
  fitter.fit();
  new ResizeObserver(() => fitter.fit()).observe(view);
  terminal.onData((text) => text.match(PIECE)?.forEach((piece) => send(piece)));
  terminal.attachCustomKeyEventHandler((event) => !takeKey(terminal, event));
  view.addEventListener("paste", (event) => {
    event.preventDefault();
    event.stopPropagation();
    const text = event.clipboardData.getData("text").replaceAll("\x1b", "");  // it could end the marks around a paste
    if (new Blob([text]).size < MAX_PASTE - 64) terminal.paste(text);
    else state.textContent = "Nothing was pasted: the limit is 4 MiB.";
  }, {capture: true});
  return terminal;
}

// Handle a key that is meant for the page. Return false if it is for the program.
function takeKey(terminal, event) {
  if (event.type !== "keydown" || !event.ctrlKey) return false;
  if (event.key === ".") document.querySelector("main a").focus();
  else if (event.key.toLowerCase() === "c" && (terminal.hasSelection() || event.shiftKey)) {
    document.execCommand("copy");
    terminal.clearSelection();  // the next Ctrl+C interrupts the program
  } else return false;
  event.preventDefault();
  return true;
}
