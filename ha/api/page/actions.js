// The buttons that change the cluster, and their confirmation.

import { $, element, show } from "./dom.js";
import { addLine } from "./events.js";
import { request } from "./request.js";

const actionTimeout = 360000; // in ms; longer than the API waits for any of these operations
const outcomes = { refused: "Refused", failed: "Failed", unknown: "Outcome unknown, so check the cluster before you retry" };
let confirming = null; // the action that the dialog was last opened for

// possibleActions omits the actions that the API would certainly refuse. Each request repeats what its warning assumes,
// so that it is refused if the cluster changes before the confirmation.
function possibleActions({ self, cluster, why }) {
  if (cluster.pause) {
    return [{
      label: "End maintenance", title: "End maintenance mode?", method: "PATCH", path: "config", body: { pause: null },
      warning: "pghad will resume managing PostgreSQL, including automatic failover.",
    }];
  }
  const actions = [];
  const leader = cluster.members.find((m) => m.role === "leader")?.name;
  const mayHandOver = leader && why.verdict.code !== "switching" && !cluster.scheduled_switchover;
  const members = new Set(why.quorum?.members.map((m) => m.node));
  for (const { name, role, state, tags } of mayHandOver ? cluster.members : []) {
    if (!members.has(name) || role === "witness" || state !== "streaming" || tags?.nofailover) continue;
    actions.push({
      label: `Switch over to ${name}`, title: `Make ${name} the primary?`, method: "POST", path: "switchover", body: { leader, candidate: name },
      warning: `All sessions on ${leader} will be terminated, and writes will pause for about a second. No committed transaction is lost.`,
    });
  }
  const role = { primary: "primary", replica: "replica", standby_leader: "replica" }[self.role];
  if (role && self.state === "running") {
    const label = `Restart PostgreSQL on ${self.patroni.name}`;
    actions.push({
      label, title: `${label}?`, method: "POST", path: "restart", body: { role },
      warning: role === "primary" ? "This node is the primary. All sessions will be terminated, and clients cannot write until it has restarted."
        : "Sessions on this replica will be terminated. The primary is not restarted.",
    });
  }
  actions.push({
    label: "Start maintenance", title: "Start maintenance mode?", method: "PATCH", path: "config", body: { pause: true },
    warning: "pghad will not start, stop or promote PostgreSQL, so you can manage it manually. Automatic failover is disabled until maintenance mode ends.",
  });
  return actions;
}

// showActions shows the buttons for a state of the cluster, or none if the state is unknown.
export function showActions(state) {
  const actions = state ? possibleActions(state) : [];
  show($("actions"), actions.map((action) => element("button", action.label, { type: "button", "data-action": JSON.stringify(action) })));
}

function confirm(action) {
  confirming = action;
  $("ask-title").textContent = action.title;
  $("ask-cost").textContent = action.warning;
  showResult("", "plain");
  $("ask-yes").textContent = action.label;
  $("ask-yes").hidden = false;
  $("ask-no").textContent = "Cancel";
  $("ask").showModal();
}

function showResult(text, kind) {
  $("ask-result").textContent = text;
  $("ask-result").dataset.kind = kind;
}

async function perform(action) {
  $("ask-yes").hidden = true;
  $("ask-no").textContent = "Close"; // closing the dialog does not cancel the request
  $("ask-no").focus();
  showResult("Request sent; waiting for the result …", "plain");
  const [result, kind] = await request(action.path, actionTimeout, { method: action.method, body: JSON.stringify(action.body) }).then(
    (body) => [body.message ?? "Request accepted.", "good"],
    (error) => [`${outcomes[error.outcome]}: ${error.message}`, "bad"],
  );
  if (confirming === action && $("ask").open) showResult(result, kind);
  else addLine($("events"), new Date().toISOString(), kind, element("span", `Your request "${action.label}": ${result}`));
}

$("actions").addEventListener("click", ({ target }) => {
  if (target.dataset.action) confirm(JSON.parse(target.dataset.action));
});
$("ask-yes").addEventListener("click", (event) => {
  event.preventDefault(); // keeps the dialog open for the result
  perform(confirming);
});
