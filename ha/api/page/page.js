// The web UI shows the cluster as this node sees it. Text from the cluster is always inserted as text, never as HTML.

import { addEvent, addHistory, element, formatTime } from "./events.js";

const $ = (id) => document.getElementById(id);
const refreshInterval = 2000;
const state = { self: "", leader: "", members: [], seen: 0, failed: "" };

async function request(path, options = {}) {
  const response = await fetch(path, { headers: { Accept: "application/json", "Content-Type": "application/json" }, ...options });
  const text = await response.text();
  let body;
  try { body = JSON.parse(text); } catch { body = { error: text.trim() }; }
  if (!response.ok) throw new Error(body.error || text.trim() || `status ${response.status}`);
  return body;
}

function size(bytes) {
  if (typeof bytes !== "number") return "";
  const units = ["B", "kB", "MB", "GB", "TB"];
  let at = 0;
  for (; bytes >= 10240 && at < units.length - 1; at++) bytes /= 1024;
  return `${Math.round(bytes)} ${units[at]}`;
}

// severity maps a verdict code to the color of the status banner.
function severity(code) {
  if (code === "accepting") return "good";
  return code === "standby" || code === "switching" ? "warn" : "bad";
}

const runbooks = "https://github.com/pghad/pghad/blob/main/docs/runbooks.md";

function showVerdict(why) {
  const warnings = [...(why.health?.warnings || []), ...(why.coded_problems || why.problems || [])]
    .map((w) => (w.code ? [w.text, " (", element("a", w.code, { href: `${runbooks}#${w.code}`, rel: "noreferrer" }), ")"] : w));
  const level = severity(why.verdict.code);
  $("verdict").dataset.state = level === "good" && warnings.length ? "warn" : level;
  $("sentence").textContent = why.verdict.text;
  const details = [...(why.verdict.details || []), ...warnings];
  $("details").replaceChildren(...details.map((parts) => {
    const item = element("li");
    item.append(...[parts].flat());
    return item;
  }));
}

function notesOf(member, info) {
  const notes = element("td", undefined, { "data-label": "Notes" });
  if (member.pending_restart) notes.append(element("span", "restart pending ", { class: "trouble" }));
  if (info && info.zone) notes.append(element("span", `zone: ${info.zone}`, { class: "tag" }));
  if (info && info.surplus) notes.append(element("span", "not in the quorum, because its zone has enough members "));
  for (const [name, value] of Object.entries(member.tags || {})) {
    if (member.role === "witness" && (name === "nofailover" || name === "noloadbalance")) continue; // implied
    if (name === "failover_priority" && value === 1) continue; // the default
    notes.append(element("span", value === true ? name : `${name}: ${value}`, { class: "tag" }));
  }
  const problem = info && (info.why || info.away);
  if (problem) notes.append(element("span", problem));
  return notes;
}

function row(member, info) {
  const line = element("tr");
  const name = element("th", undefined, { scope: "row" });
  const page = pageOf(member);
  name.append(page ? element("a", member.name, { href: page }) : element("span", member.name));
  if (member.name === state.self) name.append(element("span", " (this node)", { class: "quiet" }));
  const role = member.role === "leader" ? "primary" : member.role.replaceAll("_", " ");
  const shown = element("td", undefined, { "data-label": "Role" });
  shown.append(element("span", role, { class: "badge", "data-role": role }));
  const lag = typeof member.lag === "number" ? size(Math.max(member.lag, Number(member.replay_lag) || 0)) : role === "primary" ? "" : String(member.lag ?? "");
  line.append(
    name, shown, element("td", member.state || (info && info.state) || "", { "data-label": "State" }),
    element("td", member.timeline || "", { "data-label": "Timeline" }), element("td", lag, { "data-label": "Lag" }), notesOf(member, info),
  );
  return line;
}

// pageOf returns the URL of the web UI on another node, or "" if that node has not published an API URL.
function pageOf(member) {
  if (member.name === state.self || !member.api_url) return "";
  try {
    const url = new URL("/ui", member.api_url);
    return url.protocol === "http:" || url.protocol === "https:" ? url.href : "";
  } catch { return ""; }
}

function showNodes(cluster, why) {
  state.members = cluster.members;
  state.leader = (cluster.members.find((m) => m.role === "leader") || {}).name || "";
  const info = new Map((why.nodes || []).map((n) => [n.node, n]));
  const rows = cluster.members.map((m) => row(m, info.get(m.name)));
  for (const [name, node] of info) {
    if (!cluster.members.some((m) => m.name === name)) rows.push(row({ name, role: node.role, state: node.state }, node));
  }
  $("nodes").tBodies[0].replaceChildren(...rows);
}

function showQuorum(why) {
  const q = why.quorum;
  if (!q || !q.primary || !q.primary.node) {
    $("quorum").textContent = "The cluster has not been created yet.";
    return;
  }
  const members = q.members.map((m) => m.node).join(", ");
  const copies = q.k > 0 ? `Commits on ${q.primary.node} wait for ${q.k} of ${members}.` : `Commits on ${q.primary.node} do not wait for any standby.`;
  const zones = why.health?.survives_zone ? " The cluster survives the loss of any one zone." : ""; // otherwise there is a warning
  $("quorum").textContent = `${copies} An election requires votes from ${q.votes_needed} of ${q.members.length + 1} nodes. Replication mode: ${q.mode}.${zones}`;
}

function showElection(election) {
  const parts = [];
  if (election && election.id) {
    const text = election.open ? `Election in progress: ${election.why || election.reason}` : `Last election: won by ${election.winner}.`;
    parts.push(element("p", text));
    const votes = (election.votes && election.votes.length ? election.votes : (election.report || {}).votes) || [];
    if (votes.length) {
      const list = element("ul");
      for (const v of votes) list.append(element("li", `${v.node}: ${v.lsn ? `${v.lsn} on timeline ${v.timeline}` : "no WAL position"}`));
      parts.push(list);
    }
  }
  $("election").replaceChildren(...parts);
}

function showSlots(slots) {
  $("slots").hidden = !slots.length;
  $("slot-list").replaceChildren(...slots.map((slot) => {
    const name = `${slot.name} (database ${slot.database}, ${slot.active ? "consumer connected" : "no consumer"})`;
    return slot.survives_failover ? element("li", `${name} survives a failover.`)
      : element("li", `${name} would not survive a failover: ${slot.why}.`, { class: "trouble" });
  }));
}

function showActions(cluster, why) {
  const buttons = [];
  const add = (label, title, warning, path, options) => {
    const button = element("button", label, { type: "button" });
    button.addEventListener("click", () => confirm(label, title, warning, path, options));
    buttons.push(button);
  };
  const members = new Set(((why.quorum || {}).members || []).map((m) => m.node));
  for (const member of state.members) {
    if (state.leader && member.name !== state.leader && member.role !== "witness" && members.has(member.name)) {
      add(`Switch over to ${member.name}`, `Make ${member.name} the primary?`,
        `All sessions on ${state.leader} will be terminated, and writes will pause for about a second. No committed transaction is lost.`,
        "switchover", { method: "POST", body: JSON.stringify({ leader: state.leader, candidate: member.name }) });
    }
  }
  if (state.self && !state.members.some((m) => m.name === state.self && m.role === "witness")) {
    const isLeader = state.self === state.leader;
    add(`Restart PostgreSQL on ${state.self}`, `Restart PostgreSQL on ${state.self}?`,
      isLeader ? "This node is the primary. All sessions will be terminated, and clients cannot write until it has restarted." : "Sessions on this replica will be terminated. The primary is not affected.",
      "restart", { method: "POST", body: "{}" });
  }
  if (cluster.pause) {
    add("End maintenance", "End maintenance mode?", "pghad will resume managing PostgreSQL, including automatic failover.",
      "config", { method: "PATCH", body: JSON.stringify({ pause: null }) });
  } else {
    add("Start maintenance", "Start maintenance mode?", "pghad will not start, stop or promote PostgreSQL, so you can manage it manually. Automatic failover is disabled until maintenance mode ends.",
      "config", { method: "PATCH", body: JSON.stringify({ pause: true }) });
  }
  const key = buttons.map((b) => b.textContent).join("|");
  if ($("actions").dataset.key !== key) { // replacing the buttons on every refresh would lose the focus
    $("actions").dataset.key = key;
    $("actions").replaceChildren(...buttons);
  }
}

function confirm(label, title, warning, path, options) {
  const yes = $("ask-yes");
  $("ask-title").textContent = title;
  $("ask-cost").textContent = warning;
  $("ask-result").textContent = "";
  yes.textContent = label;
  yes.hidden = false;
  $("ask-no").textContent = "Cancel";
  yes.onclick = async (event) => {
    event.preventDefault();
    yes.hidden = true;
    $("ask-no").textContent = "Close"; // closing the dialog does not cancel the request
    $("ask-no").focus();
    $("ask-result").textContent = "Request sent; waiting for the result …";
    try {
      const body = await request(path, options);
      $("ask-result").textContent = body.message || body.error || "Done.";
    } catch (error) {
      $("ask-result").textContent = error.message;
    }
    refresh();
  };
  $("ask").showModal();
}

function follow() {
  const stream = new EventSource("events?after=begin");
  let history = null;
  for (const type of ["state", "leader", "role", "election", "switchover", "outage", "maintenance", "store"]) {
    stream.addEventListener(type, (message) => {
      addEvent($("events"), JSON.parse(message.data));
      history ??= request("history").then((rows) => addHistory($("events"), rows), () => { history = null; });
      refresh();
    });
  }
}

let refreshing = null;
function refresh() { // one at a time, so that requests to a slow node do not pile up
  refreshing ??= update().finally(() => { refreshing = null; });
  return refreshing;
}

async function update() {
  try {
    const [self, cluster, why] = await Promise.all([request("patroni"), request("cluster"), request("why")]);
    state.self = self.patroni.name;
    document.title = `${cluster.scope}: ${why.verdict.text}`;
    $("cluster").textContent = cluster.scope;
    showVerdict(why);
    showNodes(cluster, why);
    showQuorum(why);
    showElection(why.election);
    showSlots(why.logical_slots || []);
    showActions(cluster, why);
    state.seen = Date.now();
    $("seen").textContent = `As seen by ${state.self} at ${formatTime(state.seen)}`;
  } catch (error) {
    $("verdict").dataset.state = "warn";
    $("seen").textContent = state.seen ? `No response since ${formatTime(state.seen)}: ${error.message}. The information below may be out of date.` : `No response: ${error.message}`;
  }
}

refresh();
follow();
setInterval(() => { if (!document.hidden) refresh(); }, refreshInterval);
document.addEventListener("visibilitychange", () => { if (!document.hidden) refresh(); });
