package agent

import (
	"encoding/json"
	"fmt"
	"net/http"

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
	status := a.instance.Status()
	report := Report{
		Name:    status.Name,
		Role:    "replica",
		Plan:    status.Plan,
		Because: status.Because,
		Waits:   status.Why,
		Leader:  status.Leader,
		Term:    status.Term,
		Quorum:  status.Recorded.String(),
		Server:  string(status.Server.Process),
		Open:    status.Server.GateOpen,
		Alive:   status.Server.Health == pg.HealthAlive && status.Hangs == "",
	}
	switch {
	// Unlike the last observation, WritableUntil shows at once that the write lease has expired.
	case status.Server.IsPrimary() && !status.WritableUntil.IsZero():
		report.Role = "primary"
	case status.Local.SystemID == "":
		report.Role = "uninitialized"
	}
	return report
}

// Handler serves /health, /role and /status. /role returns 200 only on a primary that accepts
// clients. The responses come from memory, so a hung store or server cannot block them.
func (a *Agent) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		report := a.Report()
		respond(w, report.Alive, report.Server)
	})
	mux.HandleFunc("GET /role", func(w http.ResponseWriter, _ *http.Request) {
		report := a.Report()
		respond(w, report.Role == "primary" && report.Open, report.Role)
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(a.Report()) // This fails only if the client has disconnected.
	})
	return mux
}

func respond(w http.ResponseWriter, healthy bool, text string) {
	if !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = fmt.Fprintln(w, text)
}
