// Package replace implements major upgrades and restores: the commands, the REST endpoints, and the
// agent's part before and after each run of its node. steps.go shows the order of an upgrade. Package
// journal records their progress and moves the files.
//
// # Endpoints
//
// POST requests go to the primary, and a refusal has status 412. A request that starts the work
// returns 200 when the drain starts, and GET /why then shows the outcome.
//
//   - GET /upgrade?to=18 returns the node's "problem" or "warning" for that version, the "level" of
//     its checks, how it can "reuse" its files, and the "step" of a running POST request.
//   - POST /upgrade with "to", and optionally "allow_single_copy", rehearses the upgrade. It
//     returns "from", "term", "pause", "warnings" and "steps".
//   - POST /upgrade with the same keys and that "term" starts the upgrade. It also accepts
//     "max_pause", "allow_data_loss" and "by".
//   - POST /upgrade with only "checkpoint" goes from the primary's agent to a replica, which
//     returns 200 when it has written a restartpoint there.
//   - POST /restore starts the restore that was confirmed on that host. It takes the restore's
//     "nonce", and optionally "max_pause".
package replace
