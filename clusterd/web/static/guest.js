// Shows a guest's screen or serial port, and follows the guest. guests/web/consoles.py describes the messages.
const FIRST_RETRY = 100, LAST_RETRY = 2000, REPLAY = 1000;  // milliseconds
const view = document.querySelector(".console"), state = document.getElementById("state");
let socket, retry = FIRST_RETRY;

// Each of the next two returns a function that takes over `socket` once the guest is attached to it.
async function prepareScreen() {
  const {default: RFB} = await import(`${view.dataset.assets}/novnc/core/rfb.js`);
  let screen;
  function onClick(id, act) {
    document.getElementById(id).onclick = () => {
      act();
      screen?.focus();
    };
  }
  onClick("ctrl-alt-del", () => screen?.sendCtrlAltDel());
  onClick("full-screen", () => view.requestFullscreen());
  return () => {
    screen = Object.assign(new RFB(view, socket), {scaleViewport: true, background: "none"});
    screen.focus({preventScroll: true});
  };
}

async function prepareConsole() {
  const {openTerminal} = await import(`./emulator.js${new URL(import.meta.url).search}`);  // of the same version
  const send = (text) => socket?.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text));
  const terminal = await openTerminal(view, state, send);
  let shownRun, replayEnds = 0;
  // Earlier output may contain queries, whose late answers would be typed into the guest.
  for (const query of [{final: "n"}, {final: "c"}, {prefix: ">", final: "c"}]) {
    terminal.parser.registerCsiHandler(query, () => performance.now() < replayEnds);
  }
  return ({run}) => {
    if (run === shownRun) terminal.reset();  // its output is sent again
    shownRun = run;
    replayEnds = performance.now() + REPLAY;
    socket.onmessage = ({data}) => terminal.write(new Uint8Array(data));
    terminal.focus();
  };
}

function connect(attach) {
  let error;
  socket = new WebSocket(`wss://${location.host}${location.pathname}`);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("message", (event) => {
    if (typeof event.data !== "string") return;
    event.stopImmediatePropagation();
    const answer = JSON.parse(event.data);
    error = answer.error;
    if (error) return;
    state.textContent = `Connected to ${answer.node}`;
    setTimeout((own) => own.readyState === WebSocket.OPEN && (retry = FIRST_RETRY), LAST_RETRY, socket);
    attach(answer);
  });
  socket.addEventListener("close", () => {
    const reason = error && `Not connected: ${error.message}${error.hint ? `; ${error.hint}` : ""}.`;
    state.textContent = reason ?? "Reconnecting…";
    if (error?.code !== "DENIED") setTimeout(connect, retry, attach);
    retry = Math.min(2 * retry, LAST_RETRY);
  });
}

state.textContent = "Connecting…";
connect(await (view.id === "screen" ? prepareScreen() : prepareConsole()));
