// The web UI shows the cluster as this node sees it.

import { showActions } from "./actions.js";
import { $, element, formatTime, show } from "./dom.js";
import { addEvent, addHistory } from "./events.js";
import { request } from "./request.js";

const refreshInterval = 2000;
const readTimeout = 5000; // The node itself waits for up to 2 s for a primary that does not respond.
let last = null; // the most recent state, and its time
let lastEvent = "begin";
let hasHistory = false;
let hasFailed = false; // the last update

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
  show($("sentence"), why.verdict.text);
  show($("details"), [...(why.verdict.details || []), ...warnings].map((parts) => element("li", parts)));
}

function notesOf(member, info) {
  const notes = [];
  const add = (text, kind = "") => notes.push(element("span", text, { class: `note ${kind}` }));
  if (member.pending_restart) add("restart pending", "trouble");
  if (member.scheduled_restart) add(`restart scheduled for ${formatTime(member.scheduled_restart.schedule)}`);
  if (info?.zone) add(`zone: ${info.zone}`, "tag");
  if (info?.surplus) add("not in the quorum, because its zone has enough members");
  for (const [name, value] of Object.entries(member.tags || {})) {
    if (member.role === "witness" && (name === "nofailover" || name === "noloadbalance")) continue; // implied
    if (name === "failover_priority" && value === 1) continue; // the default
    add(value === true ? name : `${name}: ${value}`, "tag");
  }
  if (info?.why || info?.away) add(info.why || info.away);
  return notes.length ? element("div", notes) : [];
}

function row(member, info) {
  const isSelf = member.name === last.self.patroni.name;
  const page = isSelf ? "" : pageOf(member);
  const name = [page ? element("a", member.name, { href: page }) : member.name];
  if (isSelf) name.push(element("span", " (this node)", { class: "quiet" }));
  const role = member.role === "leader" ? "primary" : member.role.replaceAll("_", " ");
  const lag = typeof member.lag === "number" ? size(Math.max(member.lag, Number(member.replay_lag) || 0)) : role === "primary" ? "" : member.lag;
  const cell = (label, content) => element("td", content || [], { "data-label": label });
  return element("tr", [
    element("th", name, { scope: "row" }), cell("Role", element("span", role, { class: "badge", "data-role": role })),
    cell("State", member.state || info?.state), cell("Timeline", member.timeline), cell("Lag", lag), cell("Notes", notesOf(member, info)),
  ]);
}

// pageOf returns the URL of the web UI on another node, or "" if that node has not published an API URL.
function pageOf(member) {
  const url = URL.parse("/ui", member.api_url ?? "");
  return url?.protocol === "http:" || url?.protocol === "https:" ? url.href : "";
}

function showNodes(cluster, why) {
  const info = new Map((why.nodes || []).map((n) => [n.node, n]));
  const rows = cluster.members.map((m) => row(m, info.get(m.name)));
  for (const [name, node] of info) {
    if (!cluster.members.some((m) => m.name === name)) rows.push(row({ name, role: node.role, state: node.state }, node));
  }
  show($("nodes").tBodies[0], rows);
}

function showQuorum(why) {
  const q = why.quorum;
  if (!q || !q.primary || !q.primary.node) {
    show($("quorum"), "The cluster has not been created yet.");
    return;
  }
  const members = q.members.map((m) => m.node).join(", ");
  const copies = q.k > 0 ? `Commits on ${q.primary.node} wait for ${q.k} of ${members}.` : `Commits on ${q.primary.node} do not wait for any standby.`;
  const zones = why.health?.survives_zone ? " The cluster survives the loss of any one zone." : ""; // otherwise there is a warning
  show($("quorum"), `${copies} An election requires votes from ${q.votes_needed} of ${q.members.length + 1} nodes. Replication mode: ${q.mode}.${zones}`);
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
  show($("election"), parts);
}

function showSlots(slots) {
  $("slots").hidden = !slots.length;
  show($("slot-list"), slots.map((slot) => {
    const name = `${slot.name} (database ${slot.database}, ${slot.active ? "consumer connected" : "no consumer"})`;
    return slot.survives_failover ? element("li", `${name} survives a failover.`)
      : element("li", `${name} would not survive a failover: ${slot.why}.`, { class: "trouble" });
  }));
}

function showState() {
  const { self, cluster, why, at } = last;
  // A hidden tab is not refreshed, so its title would become outdated.
  document.title = document.hidden ? cluster.scope : `${cluster.scope}: ${why.verdict.text}`;
  show($("cluster"), cluster.scope);
  show($("seen"), `As seen by ${self.patroni.name} at ${formatTime(at)}`);
  showVerdict(why);
  showNodes(cluster, why);
  showQuorum(why);
  showElection(why.election);
  showSlots(why.logical_slots || []);
  showActions(last);
}

// showUnknown removes everything that may have changed since the last response. The links to the other nodes remain.
function showUnknown(reason, level) {
  const sentence = "The state of the cluster is unknown";
  document.title = `${last?.cluster.scope ?? "pghad"}: ${sentence}`;
  show($("seen"), last ? `Last response from ${last.self.patroni.name} at ${formatTime(last.at)}` : "No response yet");
  $("verdict").dataset.state = level;
  show($("sentence"), `${sentence}.`);
  show($("details"), element("li", reason));
  show($("nodes").tBodies[0], (last?.cluster.members ?? []).map(({ name, api_url }) => row({ name, api_url, role: "unknown" })));
  show($("quorum"), "Unknown.");
  showElection(null);
  showSlots([]);
  showActions(null);
}

// update polls for the events too. A stream would keep one of the six connections that all tabs share for this node.
async function update() {
  if (last && Date.now() - last.at > refreshInterval + readTimeout && !hasFailed) {
    showUnknown("Refreshing …", "plain"); // after the tab was hidden or the device slept
  }
  const paths = ["patroni", "cluster", "why", `events?stream=false&after=${lastEvent}`];
  try {
    const [self, cluster, why, events] = await Promise.all(paths.map((path) => request(path, readTimeout)));
    last = { self, cluster, why, at: Date.now() };
    hasFailed = false;
    showState();
    for (const event of events) {
      addEvent($("events"), event);
      lastEvent = event.id;
    }
    if (!hasHistory) addHistory($("events"), await request("history", readTimeout));
    hasHistory = true;
  } catch (error) {
    hasFailed = true;
    showUnknown(`Could not query this node: ${error.message}. Try the page of another node.`, "bad");
  }
}

let refreshing = null;
function refresh() { // one at a time, so that requests to a slow node do not pile up
  if (document.hidden) document.title = last?.cluster.scope ?? "pghad";
  else refreshing ??= update().finally(() => { refreshing = null; });
}

refresh();
setInterval(refresh, refreshInterval);
document.addEventListener("visibilitychange", refresh);
