// Package replace implements major upgrades and restores: the commands, the REST endpoints, and the
// agent's part before and after each run of its node. steps.go shows the order of an upgrade. Package
// journal records their progress and moves the files.
package replace
