package task

// Change is embedded in the result of every command that can change something.
type Change struct {
	// Changed is false if the command has left everything as it was.
	Changed bool `json:"changed"`
}

// HasChanged returns Changed.
func (c Change) HasChanged() bool { return c.Changed }

// Result is the outcome of a command that has no other fields to report.
type Result struct {
	Change
	text string
}

// Changed returns the result of a command that has changed something. The text, which may be empty,
// is printed unless the user has requested JSON.
func Changed(text string) *Result { return &Result{Changed: true, text: text} }

// Unchanged is like Changed for a command that has found nothing to do.
func Unchanged(text string) *Result { return &Result{text: text} }

// Text describes the outcome.
func (r *Result) Text() string { return r.text }
