// Connects a terminal to a node. clusterd/web/terminal/messages.py lists the messages.
const {openTerminal} = await import(`./emulator.js${new URL(import.meta.url).search}`);  // of the same version

const ACKNOWLEDGE = 16384;  // bytes
const state = document.getElementById("state");
let socket;
const terminal = await openTerminal(document.getElementById("terminal"), state, (keys) => send({keys}));

function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(`${JSON.stringify(message)}\n`);
}

function sendSize() {
  send({size: [terminal.rows, terminal.cols]});
}

function connect() {
  let shown = 0, acknowledged = 0, opened = false;
  state.textContent = "Connecting…";
  socket = new WebSocket(`wss://${location.host}${location.pathname}`);
  socket.binaryType = "arraybuffer";
  socket.onopen = () => {
    opened = true;
    state.textContent = "Connected";
    sendSize();
    terminal.focus();
  };
  socket.onmessage = ({data}) => terminal.write(new Uint8Array(data), () => {
    shown += data.byteLength;
    if (shown - acknowledged >= ACKNOWLEDGE) send({shown: acknowledged = shown});
  });
  socket.onclose = () => {
    const again = document.createElement("button");
    again.textContent = "Open again";
    again.onclick = () => {
      terminal.reset();
      connect();
    };
    const reason = opened ? "The terminal is closed." : "The terminal was refused. You may have to log in again.";
    state.replaceChildren(reason, " ", again);
  };
}

terminal.onResize(sendSize);
addEventListener("beforeunload", (event) => socket.readyState === WebSocket.OPEN && event.preventDefault());
connect();
