package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/input/yamldoc"
)

// addOutputFlag registers --output, unless the command has it already.
func addOutputFlag(cmd *cobra.Command) {
	if cmd.Flags().Lookup("output") == nil {
		cmd.Flags().StringP("output", "o", "table", "output `FORMAT`: table, json or yaml")
	}
}

// selectFormat applies --output before a command runs.
func (a *app) selectFormat(cmd *cobra.Command) error {
	flag := cmd.Flags().Lookup("output")
	if flag == nil {
		return nil
	}
	switch format := flag.Value.String(); format {
	case "table", "pretty":
	case "json", "yaml":
		a.json = true
		a.yaml = format == "yaml"
	default:
		return fmt.Errorf("invalid --output %q: expected table, json or yaml", format)
	}
	return nil
}

// result is a pointer to the outcome of a procedure. Its fields are the JSON output, and Text
// describes a success. A procedure that fails before it has an outcome returns nil.
type result interface {
	comparable
	Text() string
}

// change is a result that embeds task.Change.
type change interface {
	result
	HasChanged() bool
}

// changesAnnotation marks the commands that were set up by app.changes.
const changesAnnotation = "changes"

// changes completes a command that can change something. It adds --output, and makes the command
// run the procedure and print its result, whose JSON therefore has the field "changed".
func (a *app) changes[R change](cmd *cobra.Command, procedure func(ctx context.Context, args []string) (R, error)) *cobra.Command {
	addOutputFlag(cmd)
	cmd.Annotations = map[string]string{changesAnnotation: ""}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begun = true
		return a.printResult(procedure(cmd.Context(), args))
	}
	return cmd
}

// printResult prints what a procedure has returned, and passes on its error.
func (a *app) printResult[R result](outcome R, err error) error {
	var none R
	switch {
	case outcome == none:
		return err
	case a.json:
		return errors.Join(err, a.printJSON(outcome))
	case err != nil:
		return err
	}
	return a.print(outcome.Text())
}

// printEarly prints text that cannot wait for the command's result. With JSON or YAML, it goes to
// standard error, so that standard output has exactly one document.
func (a *app) printEarly(text string) error {
	if !a.json {
		return a.print(text)
	}
	aside := *a
	aside.Out = a.Err
	return aside.print(text)
}

// printJSON writes a result to Out as JSON, or as YAML if that was requested.
func (a *app) printJSON(result any) error {
	data, err := json.MarshalIndent(result, "", "  ")
	if err != nil {
		return fmt.Errorf("could not encode the result: %w", err)
	}
	if a.yaml {
		if data, err = yamldoc.FromJSON(data); err != nil {
			return fmt.Errorf("could not encode the result: %w", err)
		}
		return a.print(string(data))
	}
	return a.print(string(data) + "\n")
}

// failure is the document that a command prints with -o json or -o yaml if it fails before
// producing a result. The JSON format is stable.
type failure struct {
	Error string `json:"error"`
	Exit  int    `json:"exit"` // the exit code
}

// printFailure prints a failure object, so that a consumer of JSON or YAML always gets a document.
func (a *app) printFailure(err error) {
	if _, usage := errors.AsType[*task.UsageError](err); usage || err == nil || a.printed || !a.json {
		return
	}
	_ = a.printJSON(failure{Error: err.Error(), Exit: exitCode(err)}) // the error is also on standard error
}
