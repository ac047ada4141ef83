package agent

import (
	"encoding/json"
	"io"
	"net/http"

	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// Report is the agent's state as of its most recent step.
type Report struct {
	Name    string `json:"name"`
	Role    string `json:"role"` // primary, replica or uninitialized
	Plan    string `json:"plan"`
	Because string `json:"because"`
	Waits   string `json:"waits,omitempty"`
	Leader  string `json:"leader,omitempty"`
	Term    uint64 `json:"term,omitempty"`
	Quorum  string `json:"quorum,omitempty"` // the recorded quorum
	Server  string `json:"server"`
	Open    bool   `json:"open"` // whether client access is open
	Alive   bool   `json:"alive"`
}

// Report returns the most recent state without contacting the server or the store.
func (a *Agent) Report() Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.report
}

// updateReport records the result of a step and logs any change of plan.
func (a *Agent) updateReport(plan role.Plan, v observation) {
	report := Report{
		Name: a.cfg.Name, Role: a.role(v), Plan: string(plan.Action), Because: plan.Why, Waits: a.why, Leader: v.records.Leader.Holder,
		Quorum: v.records.Quorum.Value.Config.String(), Server: string(v.server.Process), Open: v.server.GateOpen,
		Alive: v.server.Health == pg.HealthAlive,
	}
	if a.office != nil {
		report.Term = a.office.Term
	}
	a.mu.Lock()
	before := a.report
	a.report = report
	a.mu.Unlock()
	if before.Plan != report.Plan || before.Waits != report.Waits {
		a.cfg.Logger.Info("plan", "action", report.Plan, "because", report.Because, "waits", report.Waits)
	}
}

// Handler serves /health, /role and /status. /role returns 200 only on a primary that accepts
// clients. The responses come from memory, so a hung store or server cannot block them.
func (a *Agent) Handler() http.Handler {
	mux := http.NewServeMux()
	answer := func(path string, healthy func(Report) bool, text func(Report) string) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			report := a.Report()
			if !healthy(report) {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_, _ = io.WriteString(w, text(report)+"\n")
		})
	}
	answer("/health", func(r Report) bool { return r.Alive }, func(r Report) string { return r.Server })
	answer("/role", func(r Report) bool { return r.Role == "primary" && r.Open }, func(r Report) string { return r.Role })
	answer("/status", func(Report) bool { return true }, func(r Report) string {
		text, err := json.MarshalIndent(r, "", "  ")
		if err != nil {
			return err.Error()
		}
		return string(text)
	})
	return mux
}
