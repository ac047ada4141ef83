package api

import (
	"net/http"
	"strings"
)

// Explainer explains the state of the cluster from the node's in-memory records, both as a value to
// be encoded as JSON and as text. It returns nil and "" until the node has read the records.
type Explainer func() (explanation any, text string)

// why serves GET /why. It responds with JSON if the Accept header lists it explicitly, and with
// text otherwise.
func (h *Handler) why(w http.ResponseWriter, r *http.Request) {
	explanation, text := h.cfg.Explain()
	switch {
	case explanation == nil:
		fail(w, http.StatusServiceUnavailable, "the cluster records have not been read yet")
	case strings.Contains(r.Header.Get("Accept"), "application/json"):
		reply(w, http.StatusOK, explanation)
	default:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(text)) // an error means that the client disconnected
	}
}
