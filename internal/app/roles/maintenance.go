package roles

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
)

// MaintenanceOptions holds the arguments of SetMaintenance.
type MaintenanceOptions struct {
	Force   bool // end maintenance mode without the confirmation of the last primary
	Wait    bool
	Timeout time.Duration // 0 selects a timeout that suits any healthy node
}

// SetMaintenance turns maintenance mode on or off, and returns the resulting state.
func SetMaintenance(ctx context.Context, s *task.Session, o *admin.Operator, on bool, options MaintenanceOptions) (*MaintenanceResult, error) {
	before, err := o.Maintenance(ctx)
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	wasRequested := (before.Mode == record.MaintenanceOn) == on
	result := &MaintenanceResult{Changed: !wasRequested || options.Force && before.On()}
	switch {
	case on:
		err = o.EnableMaintenance(ctx, s.By)
	case options.Force:
		if err := confirmForce(ctx, s, before); err != nil {
			return nil, err
		}
		err = o.ForceMaintenanceOff(ctx)
	default:
		err = o.DisableMaintenance(ctx)
	}
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	if !options.Wait {
		if result.MaintenanceState, err = o.Maintenance(ctx); err != nil {
			return nil, task.Failed(fmt.Errorf("%w; the request was stored, but the current state could not be read", err))
		}
		return result, nil
	}
	confirmed, err := awaitMaintenance(ctx, s, o, on, cmp.Or(options.Timeout, s.Timing.TTL+s.Timing.ElectionTimeout))
	if err != nil {
		return nil, err
	}
	if !on && before.On() { // No note from the time of the maintenance may remain.
		s.AwaitPublished(ctx, stored.Cluster{}, func(stored.Host) string { return "" })
	}
	result.Maintenance = *confirmed
	return result, nil
}

// confirmForce prompts, unless maintenance mode is off already.
func confirmForce(ctx context.Context, s *task.Session, state admin.MaintenanceState) error {
	if !state.On() {
		return nil
	}
	return s.Confirm(ctx, "Is that node down?",
		fmt.Sprintf("Maintenance mode will end without confirmation from %s. PostgreSQL on %s must be stopped and unable to start by itself.",
			cmp.Or(state.Primary, "the last primary"), cmp.Or(state.Primary, "that node")),
		"Otherwise two servers may accept writes at the same time, and the old primary's writes will be lost.")
}

// awaitMaintenance waits until the running nodes have confirmed the change.
func awaitMaintenance(ctx context.Context, s *task.Session, o *admin.Operator, on bool, limit time.Duration) (*Maintenance, error) {
	waiting, cancel := task.WithTimeout(ctx, limit)
	defer cancel()
	last := ""
	state, err := o.AwaitMaintenance(waiting, on, func(state admin.MaintenanceState) {
		if text := waitingText(state, on); text != "" && text != last {
			s.Sayf("%s", text)
			last = text
		}
	})
	switch {
	case err == nil:
		return &Maintenance{state}, nil
	case waiting.Err() != nil:
		return nil, task.Failed(fmt.Errorf("%w; the request remains in effect: %s",
			task.StopReason(waiting), cmp.Or(waitingText(state, on), "the records could not be read")))
	}
	return nil, s.Explain(ctx, err)
}

// waitingText names the nodes that have not confirmed yet. It returns "" if there are none.
func waitingText(s admin.MaintenanceState, on bool) string {
	switch {
	case !on && s.Mode == record.MaintenanceLeaving:
		return fmt.Sprintf("waiting for %s to confirm the end of maintenance mode", cmp.Or(s.Primary, "the last primary"))
	case len(s.Waiting()) > 0:
		return "waiting for " + strings.Join(s.Waiting(), ", ")
	}
	return ""
}

// MaintenanceResult is the output of maintenance enable and disable with -o json.
type MaintenanceResult struct {
	task.Change
	Maintenance
}

// Maintenance is the result of maintenance show.
type Maintenance struct{ admin.MaintenanceState }

// Text describes the mode, and which nodes have confirmed it.
func (m *Maintenance) Text() string {
	s := m.MaintenanceState
	var text bytes.Buffer
	since := cmp.Or(s.Since, "an unknown time")
	switch {
	case s.Mode == record.MaintenanceLeaving:
		fmt.Fprintf(&text, "maintenance mode is ending; waiting for %s to confirm\n", cmp.Or(s.Primary, "the last primary"))
	case s.On():
		fmt.Fprintf(&text, "maintenance mode is on since %s (primary at that time: %s)\n", since, cmp.Or(s.Primary, "not recorded"))
	default:
		fmt.Fprintln(&text, "maintenance mode is off")
	}
	if !s.On() && !slices.ContainsFunc(s.Nodes, func(n admin.MaintenanceNode) bool { return n.Keeps }) {
		return text.String() // the nodes' status messages predate the end of maintenance
	}
	if len(s.Nodes) > 0 {
		fmt.Fprintln(&text)
	}
	var table bytes.Buffer
	tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for i, n := range s.Nodes {
		if i == 0 {
			fmt.Fprintln(tw, "NODE\tAGENT\tCONFIRMED\tWHY")
		}
		agent := "absent"
		keeps := "-"
		if n.Present {
			agent = "present"
			keeps = "no"
		}
		if n.Keeps {
			keeps = "yes"
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\n", n.Name, agent, keeps, strings.Join(strings.Fields(n.Why), " "))
	}
	_ = tw.Flush() // writing to a buffer cannot fail
	for line := range strings.Lines(table.String()) {
		text.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	return text.String()
}
