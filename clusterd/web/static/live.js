// Keeps the page up to date: requests the parts that have changed, and replaces only those (clusterd/web/render.py).
const same = (text) => text;
const rules = {createHTML: same, createScriptURL: same};  // only for texts and scripts of our own server
const trusted = self.trustedTypes ? trustedTypes.createPolicy("clusterd", rules) : rules;
const output = document.getElementById("live");
let wanted = false, running = false, leaving = false;

function parts() {
  return [...document.querySelectorAll(".part")];
}

function replace(name, digest, text) {
  const part = document.getElementById(`part-${name}`);
  if (!part || part.contains(document.activeElement) && document.activeElement.matches("input, textarea, select")) return;
  const open = [...part.querySelectorAll("details[open][id]")].map((one) => one.id);
  const focused = part.contains(document.activeElement) ? document.activeElement.getAttribute("href") : null;
  part.innerHTML = trusted.createHTML(text);
  part.dataset.digest = digest;
  for (const id of open) document.getElementById(id)?.setAttribute("open", "");
  if (focused) part.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
  countDown();
}

// Return whether a reload would lose nothing: no pending form, typed text, open terminal or secret that is shown only once.
function mayReload() {
  return !leaving && !document.querySelector("#terminal, #secret, main form[method=post] :is(textarea, select, input:not([type=hidden]))");
}

async function refresh() {
  if (running || leaving || document.hidden) {
    wanted = true;
    return;
  }
  running = true;
  wanted = false;
  try {
    const shown = parts().map((part) => `${part.id.slice(5)}=${part.dataset.digest}`).join(",");
    const response = await fetch(location.href, {headers: {"X-Parts": shown}});
    if (response.status === 401) {
      if (mayReload()) location.reload();
      output.textContent = "Your session has ended. Log in again in another tab; what you have typed stays here.";
      running = false;
      return;
    }
    const answer = await response.json();
    if (!response.ok) {  // the daemon does not answer, or what the page shows no longer exists
      if ([403, 404].includes(response.status) && mayReload()) location.reload();
      throw new Error(response.status);
    }
    if (answer.version !== document.documentElement.dataset.version && mayReload()) location.reload();
    for (const [name, [digest, text]] of Object.entries(answer.parts)) replace(name, digest, text);
    showLive(true);
  } catch {
    showLive(false);
  }
  running = false;
  if (wanted) refresh();
}

let asOf = output?.textContent;

function showLive(live) {
  const time = new Date().toLocaleTimeString("en-GB");
  document.documentElement.classList.toggle("stale", !live);
  if (live) asOf = `as of ${time}`;
  output.textContent = live ? `live, ${asOf}` : `${asOf}: this node is not responding; retrying. If it has a new certificate, reload this page`;
}

function onMessage(message) {
  if (!message.live) showLive(false);
  refresh();  // the stream also ends with the session
}

function follow() {
  if (self.SharedWorker) {
    const worker = new SharedWorker(trusted.createScriptURL("/static/worker.js"), {type: "module"});
    worker.port.onmessage = (event) => onMessage(event.data);
    addEventListener("pagehide", () => worker.port.postMessage("close"));
    return;
  }
  let source;
  const connect = () => {
    source = new EventSource("/live");
    source.onmessage = () => refresh();
    source.onerror = () => onMessage({live: false});
  };
  document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : connect()));
  connect();
}

// Shows the effect of a dialog while it is filled in.
let previewing;

async function preview(form) {
  const body = new URLSearchParams(new FormData(form));
  previewing?.abort();  // the server then ends the command that predicts the effect
  previewing = new AbortController();
  const request = {method: "POST", body, headers: {"X-Parts": ""}, signal: previewing.signal};
  try {
    const {parts} = await (await fetch(location.href, request)).json();
    if (String(new URLSearchParams(new FormData(form))) === String(body)) replace("preview", ...parts.preview);
  } catch {
    return;  // aborted, or the node does not answer, which the footer shows
  }
}

for (const form of document.querySelectorAll("form[data-preview]")) {
  let timer;
  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => preview(form), 400);
  });
}

// Return why the server could not identify the user now, or "".
async function findObstacle() {
  const status = await fetch(location.href, {headers: {"X-Parts": ""}}).then((response) => response.status, () => 503);
  if (status === 401) return "your session has ended. Log in in another tab, then save again.";
  return status === 503 ? "this node is not responding. Save again when it is back." : "";
}

function showNotSaved(form, reason) {
  const note = form.querySelector(".error") ?? form.appendChild(document.createElement("p"));
  note.className = "error";
  note.setAttribute("role", "alert");
  note.textContent = `Not saved: ${reason}`;
  note.scrollIntoView({block: "nearest"});
  delete form.dataset.sent;
}

// Asks before the user leaves a page with a text that has not been saved.
for (const form of document.querySelectorAll("form[data-typed]")) {
  const before = String(new URLSearchParams(new FormData(form)));
  let sending = false;
  form.addEventListener("submit", async (event) => {
    if (form.enctype !== "multipart/form-data") return void (sending = true);
    event.preventDefault();  // the server returns only a small form to a user whom it cannot identify
    if (form.dataset.sent) return;
    const obstacle = await findObstacle();
    sending = !obstacle;
    if (sending) form.submit();
    else showNotSaved(form, obstacle);
  });
  addEventListener("beforeunload", (event) => {
    if (!sending && String(new URLSearchParams(new FormData(form))) !== before) event.preventDefault();
  });
}

// Ignores the second click of a double click, so that it does not run a command twice.
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.dataset.sent) event.preventDefault();
  form.dataset.sent = "yes";
  leaving ||= "endsSession" in form.dataset;  // a refresh with the old session would be refused
  setTimeout(() => delete form.dataset.sent, 2000);
});

document.addEventListener("click", (event) => (leaving ||= event.target.matches("a[data-ends-session]")));

// Closes the outcome of a change without loading the page again, so that typed text stays.
document.addEventListener("submit", async (event) => {
  if (event.defaultPrevented || !event.target.matches("[data-closes]")) return;
  event.preventDefault();
  await fetch(event.target.action, {method: "POST", body: new URLSearchParams(new FormData(event.target)), redirect: "manual"});
  refresh();
});

// Counts down to the times in data-until, which are those of the server's clock.
const ahead = Date.now() / 1000 - output.dataset.now;

function countDown() {
  for (const one of document.querySelectorAll("[data-until]")) {
    const left = Math.max(0, Math.round(one.dataset.until - Date.now() / 1000 + ahead));
    one.textContent = `${Math.floor(left / 60)}:${String(left % 60).padStart(2, "0")}`;
  }
}

countDown();
setInterval(countDown, 1000);

document.addEventListener("visibilitychange", () => !document.hidden && wanted && refresh());
if (parts().length && document.querySelector("header")) follow();
