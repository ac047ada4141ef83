package pg

// Warning describes a problem that needs an operator's attention.
type Warning struct {
	// Code is a stable identifier of the kind of problem. docs/runbooks.md lists those of pghad.
	Code string `json:"code"`
	// Text states the problem and its remedy. It should not change while the problem lasts.
	Text string `json:"text"`
}
