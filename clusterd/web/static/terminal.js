// Shows a terminal, and sends keys to it. clusterd/web/terminal/messages.py lists the messages.
import {HISTORY, Screen} from "./screen.js";

const BASIC = ["#2b3037", "#ff7b80", "#7ed491", "#e7b75f", "#7fb4f5", "#d79bf0", "#63cdd6", "#d5dae0",
               "#7c8792", "#ffa3a5", "#a5e8b2", "#f6d18a", "#a9cfff", "#e8bdfa", "#93e4ea", "#ffffff"];
const BACKS = {1: "#a8363f", 4: "#3565a8", 5: "#8548a0"};  // programs use these behind light text
const ACKNOWLEDGE = 16384;  // bytes
const LETTERS = {ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", End: "F", Home: "H",
                 F1: "P", F2: "Q", F3: "R", F4: "S"};
const NUMBERS = {Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21,
                 F11: 23, F12: 24};
const SIMPLE = {Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b"};

const view = document.getElementById("terminal");
const state = document.getElementById("terminal-state");
const [history, rows, cursor, input, probe] = ["div", "div", "span", "textarea", "span"].map((name) => document.createElement(name));
const screen = new Screen(24, 80, (answer) => send({keys: answer}));
const elements = new WeakMap();  // row -> its element
let socket, drawing = false;

// -- output -----------------------------------------------------------------------------------------------------------

function cssColor(color) {
  if (typeof color === "string") return color;
  if (color < 16) return BASIC[color];
  if (color >= 232) return `rgb(${Array(3).fill(8 + 10 * (color - 232))})`;
  return `rgb(${[36, 6, 1].map((unit) => Math.floor((color - 16) / unit) % 6).map((level) => level && 55 + 40 * level)})`;
}

function makeRun(text, pen) {
  const run = document.createElement("span");
  run.textContent = text;
  const brighter = pen.bold && pen.color < 8 ? pen.color + 8 : pen.color;
  const colors = [brighter, BACKS[pen.back] ?? pen.back].map((color) => (color === undefined ? "" : cssColor(color)));
  if (pen.inverse) colors.reverse();
  [run.style.color, run.style.backgroundColor] = colors;
  if (pen.inverse) run.style.color ||= "var(--terminal-back)";
  if (pen.inverse) run.style.backgroundColor ||= "var(--terminal-text)";
  run.className = ["bold", "faint", "italic", "underline", "hidden", "struck"].filter((name) => pen[name]).join(" ");
  return run;
}

function drawRow(row) {
  const element = elements.get(row) ?? document.createElement("div");
  elements.set(row, element);
  if (!row.changed) return element;
  row.changed = false;
  let end = row.chars.length;
  while (end > 0 && row.chars[end - 1] === " " && !Object.keys(row.pens[end - 1]).length) end -= 1;
  const runs = [];
  for (let from = 0, to; from < end; from = to) {
    const wide = row.chars[from + 1] === "", pen = row.pens[from];
    to = from + (wide ? 2 : 1);
    while (!wide && to < end && row.pens[to] === pen && row.chars[to + 1] !== "") to += 1;
    runs.push(makeRun(row.chars.slice(from, to).join(""), pen));
    if (wide) runs.at(-1).classList.add("wide");
  }
  element.replaceChildren(...runs);
  return element;
}

function draw() {
  drawing = false;
  const follows = view.scrollHeight - view.scrollTop - view.clientHeight < 40;
  history.append(...screen.scrolled.slice(-HISTORY).map(drawRow));
  screen.scrolled = [];
  while (history.childElementCount > HISTORY) history.firstChild.remove();
  history.hidden = Boolean(screen.main);
  const shown = screen.rows.map(drawRow);
  if (shown.some((row, place) => rows.children[place] !== row) || rows.childElementCount > shown.length) {
    rows.replaceChildren(...shown);
  }
  const x = Math.min(screen.x, screen.width - 1);
  for (const one of [cursor, input]) one.style.transform = `translate(${x}ch, ${screen.y * 1.25}em)`;
  cursor.hidden = !screen.cursorShown;
  if (follows) view.scrollTop = view.scrollHeight;
}

function drawSoon() {
  if (!drawing) requestAnimationFrame(draw);
  drawing = true;
}

// -- input ------------------------------------------------------------------------------------------------------------

function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(`${JSON.stringify(message)}\n`);
}

function type(keys) {
  send({keys});
  view.scrollTop = view.scrollHeight;
}

// Return what xterm sends for a key, or undefined if the browser should handle it.
function encode(event) {
  const {key, shiftKey, altKey, ctrlKey, metaKey} = event;
  if (metaKey || event.isComposing || key === "Process") return undefined;
  const modifiers = 1 + shiftKey + 2 * altKey + 4 * ctrlKey, changed = modifiers > 1;
  if (LETTERS[key]) {
    if (changed) return `\x1b[1;${modifiers}${LETTERS[key]}`;
    return (screen.cursorKeys || key[0] === "F" ? "\x1bO" : "\x1b[") + LETTERS[key];
  }
  if (NUMBERS[key]) return `\x1b[${NUMBERS[key]}${changed ? `;${modifiers}` : ""}~`;
  if (key === "Tab" && shiftKey) return "\x1b[Z";
  if (SIMPLE[key]) return (altKey ? "\x1b" : "") + (key === "Backspace" && ctrlKey ? "\b" : SIMPLE[key]);
  if ([...key].length > 1) return undefined;
  if (event.getModifierState("AltGraph")) return key;
  const control = {" ": "\0", "/": "\x1f", "?": "\x7f"}[key] ?? String.fromCharCode(key.toUpperCase().charCodeAt(0) & 31);
  return (altKey ? "\x1b" : "") + (ctrlKey ? control : key);
}

function onKey(event) {
  const {key, shiftKey, ctrlKey} = event, letter = key.toLowerCase();
  const selected = !getSelection().isCollapsed;
  if (ctrlKey && key === ".") document.querySelector("main a").focus();
  else if (ctrlKey && letter === "c" && (selected || shiftKey)) {
    document.execCommand("copy");
    getSelection().removeAllRanges();  // the next Ctrl+C interrupts the program
  }
  else if ((ctrlKey && shiftKey && letter === "v") || (shiftKey && key === "Insert")) return;  // the browser pastes
  else if (shiftKey && (key === "PageUp" || key === "PageDown")) {
    view.scrollBy(0, (key === "PageUp" ? -1 : 1) * view.clientHeight);
  } else {
    const keys = encode(event);
    if (keys === undefined) return;
    input.focus({preventScroll: true});
    type(keys);
  }
  event.preventDefault();
}

function onPaste(event) {
  event.preventDefault();
  const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r").replaceAll("\x1b", "");
  type(screen.pasteMarks ? `\x1b[200~${text}\x1b[201~` : text);
}

function onInput(event) {  // of an input method or a phone's keyboard
  if (event.isComposing) return;
  type(input.value.replaceAll("\n", "\r"));
  input.value = "";
}

function onWheel(event) {
  if (!screen.main) return;
  event.preventDefault();
  type((event.deltaY < 0 ? "\x1b[A" : "\x1b[B").replace("[", screen.cursorKeys ? "O" : "[").repeat(3));
}

// -- the connection ---------------------------------------------------------------------------------------------------

function fit() {
  const cell = probe.getBoundingClientRect(), style = getComputedStyle(view);
  const columns = Math.floor((view.clientWidth - 2 * parseFloat(style.paddingLeft)) / (cell.width / 10));
  const height = Math.floor((view.clientHeight - 2 * parseFloat(style.paddingTop)) / cell.height);
  const size = [Math.max(4, height), Math.max(20, columns)];
  if (size[0] === screen.height && size[1] === screen.width) return;
  screen.resize(...size);
  send({size});
  drawSoon();
}

function connect() {
  const decoder = new TextDecoder();
  let received = 0, acknowledged = 0, opened = false;
  state.textContent = "Connecting…";
  socket = new WebSocket(`wss://${location.host}${location.pathname}`);
  socket.binaryType = "arraybuffer";
  socket.onopen = () => {
    opened = true;
    state.textContent = "Connected";
    send({size: [screen.height, screen.width]});
    input.focus({preventScroll: true});
  };
  socket.onmessage = ({data}) => {
    screen.write(decoder.decode(data, {stream: true}));
    drawSoon();
    received += data.byteLength;
    if (received - acknowledged >= ACKNOWLEDGE) send({shown: acknowledged = received});
  };
  socket.onclose = () => {
    const again = document.createElement("button");
    again.textContent = "Open again";
    again.onclick = () => {
      screen.reset();
      history.replaceChildren();
      drawSoon();
      connect();
    };
    const reason = opened ? "The terminal is closed." : "The terminal was refused. You may have to log in again.";
    state.replaceChildren(reason, " ", again);
  };
}

cursor.className = "cursor";
probe.className = "probe";
probe.textContent = "0".repeat(10);
input.setAttribute("aria-label", "Terminal");
for (const name of ["autocapitalize", "autocomplete", "autocorrect", "spellcheck"]) input.setAttribute(name, "off");
const screenful = document.createElement("div");
screenful.className = "screen";
screenful.append(rows, cursor, input, probe);
view.append(history, screenful);
view.tabIndex = -1;  // has the focus while text is selected
view.addEventListener("keydown", onKey);
view.addEventListener("paste", onPaste);
view.addEventListener("wheel", onWheel, {passive: false});
view.addEventListener("mouseup", () => getSelection().isCollapsed && input.focus({preventScroll: true}));
input.addEventListener("input", onInput);
input.addEventListener("compositionend", onInput);
addEventListener("beforeunload", (event) => socket.readyState === WebSocket.OPEN && event.preventDefault());
fit();
connect();
new ResizeObserver(fit).observe(view);
