// The event log. The events of one switchover or failover are grouped into a single expandable line.

import { element, formatTime } from "./dom.js";

const maxLines = 200;
const groupWindow = 15000; // in ms; role and phase changes up to this long after the end of a group still belong to it
let current = null; // the most recent group, which may still receive events
let planned = null; // the line and event of a scheduled switchover

// belongs reports whether an event is part of a group.
function belongs(event, group) {
  const late = group.ended && Date.parse(event.at) - group.ended > groupWindow;
  switch (event.type) {
    case "role": return !late;
    case "leader": case "election": return !group.ended || !late && event.node === group.to;
    case "outage": return !group.ended && !(event.state === "begun" && group.begun);
    case "switchover":
      // A request that has not started, or is canceled before it does, is no part of an earlier operation.
      if (event.state === "scheduled" || event.state === "failed" && event.before === "scheduled") return false;
      return !late && !(startsGroup(event) && (group.planned || group.ended));
    default: return false;
  }
}

// startsGroup reports whether an event starts an outage, a switchover or an election.
function startsGroup(event) {
  return event.type === "outage" && event.state === "begun" || event.type === "switchover" && event.state === "preparing" ||
    event.type === "leader" && !event.node || event.type === "election" && event.state === "fencing";
}

// updateGroup updates a group's summary data with an event.
function updateGroup(group, event) {
  if (event.type === "switchover") {
    group.planned ||= !group.begun;
    group.to ||= event.node;
    group.failed ||= event.state === "failed";
    if (event.state === "failed" && !group.begun) group.ended = Date.parse(event.at); // there was no outage
  }
  if (event.type === "leader") {
    group.from ||= event.before;
    if (event.node) group.to = event.node;
  }
  if (event.type === "outage") {
    const at = Date.parse(event.at);
    if (event.state === "begun") {
      group.begun = at;
      group.from ||= event.node;
    } else {
      group.to = event.node;
      group.ended = at;
    }
  }
}

// summarize returns a one-line summary of a group and its severity.
function summarize(group) {
  const what = group.planned ? "switchover" : "failover";
  const direction = `${group.from ? ` from ${group.from}` : ""}${group.to ? ` to ${group.to}` : ""}`;
  // A node sees a failure only once it is detected, so clients have waited longer than the node can measure.
  const seconds = `${((group.ended - group.begun) / 1000).toFixed(1)} s`;
  // Likewise, another node sees no drain or shutdown, so a switchover is measured from its first event.
  const total = `${((group.ended - group.started) / 1000).toFixed(1)} s`;
  const waited = !group.begun || !group.ended ? "" : group.planned ? `took ${total}` : `recovered ${seconds} after the failure was detected`;
  if (group.failed) return [`switchover failed${waited && `, ${waited}`}${group.ended ? `; ${group.from || "the old primary"} remains the primary` : ""}`, "bad"];
  if (!group.ended) return group.planned ? [`${what}${direction} …`, "plain"] : [`no primary is accepting connections${group.from ? ` (last primary: ${group.from})` : ""}`, "bad"];
  if (group.from === group.to) return [`${group.to} stopped accepting connections${waited && `: ${waited}`}`, "warn"];
  return [`${what}${direction}${waited && `, ${waited}`}`, group.planned ? "plain" : "warn"];
}

export function addLine(list, at, kind, content) {
  const item = element("li", [], { "data-kind": kind });
  item.append(element("time", formatTime(at), { datetime: at }), content);
  list.prepend(item);
  while (list.childElementCount > maxLines) list.lastElementChild.remove();
  return item;
}

// addHistory appends the changes of primary that precede the listed events. The node keeps events
// only in memory, but the history is in the store. Its rows are those of GET /history.
export function addHistory(list, history) {
  const oldest = Date.parse(list.lastElementChild?.querySelector("time").dateTime ?? new Date().toISOString());
  for (const [, , cause, at, primary, loss] of history.toReversed()) {
    if (!(Date.parse(at) + 1000 <= oldest) || list.childElementCount >= maxLines) continue; // the history has whole seconds
    const item = element("li", [], { "data-kind": loss ? "bad" : "plain" });
    item.append(element("time", formatTime(at), { datetime: at }), element("span", `${primary} became the primary (${cause})${loss ? "; commits may have been lost" : ""}`));
    list.append(item);
  }
}

// addEvent shows an event in the list, either as part of the current group or on its own line.
export function addEvent(list, event) {
  if (!current || !belongs(event, current)) {
    if (!startsGroup(event)) {
      const item = addLine(list, event.at, event.type === "store" && event.state === "away" ? "warn" : "plain", element("span", event.text));
      if (event.type === "switchover" && event.state === "scheduled") planned = { item, event };
      return;
    }
    const details = element("details");
    current = { summary: element("summary"), steps: element("ol"), started: Date.parse(event.at) };
    details.append(current.summary, current.steps);
    current.item = addLine(list, event.at, "plain", details);
    if (planned && event.type === "switchover" && Date.parse(event.at) - Date.parse(planned.event.at) < groupWindow) { // an immediate switchover
      planned.item.remove();
      addStep(planned.event);
    }
    planned = null;
  }
  updateGroup(current, event);
  addStep(event);
  const [text, kind] = summarize(current);
  current.summary.textContent = text;
  current.item.dataset.kind = kind;
}

function addStep(event) {
  const step = element("li");
  step.append(element("time", new Date(event.at).toLocaleTimeString([], { timeStyle: "medium" }), { datetime: event.at }), element("span", event.text));
  current.steps.append(step);
}
