package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/pghad/pghad/internal/clusterstate"
)

// sayf writes a progress line to standard error. Standard output is reserved for the command's
// result.
func (a *app) sayf(format string, args ...any) {
	fmt.Fprintln(a.Err, clusterstate.Printable(fmt.Sprintf(format, args...)))
}

// terminal reports whether standard input is a terminal.
func (a *app) terminal() bool {
	in, ok := a.In.(*os.File)
	return ok && term.IsTerminal(int(in.Fd()))
}

// checkCanConfirm returns an error if a confirmation is needed but there is no terminal.
func (a *app) checkCanConfirm(yes bool) error {
	if yes || a.terminal() {
		return nil
	}
	return &usageError{errors.New("cannot prompt for confirmation without a terminal; use --yes")}
}

// confirm prompts on the terminal. It returns nil if the user confirms, and otherwise an error that
// says that nothing was changed.
func (a *app) confirm(ctx context.Context, question string) error {
	return a.ask(ctx, question+" Type yes to continue: ", func(string) bool { return true })
}

// confirmOrDiscard is like confirm if a refusal discards long work. It accepts only yes and no.
func (a *app) confirmOrDiscard(ctx context.Context, question string) error {
	return a.ask(ctx, question+" Type no to discard the result. Type yes to continue: ", func(answer string) bool { return answer == "no" })
}

// ask repeats a prompt until the answer is yes or a refusal, or the input ends.
func (a *app) ask(ctx context.Context, prompt string, refuses func(answer string) bool) error {
	input := bufio.NewScanner(a.In)
	answers := make(chan string, 1)
	for {
		fmt.Fprint(a.Err, clusterstate.Printable(prompt))
		go func() { // may run until the process exits, because a terminal read cannot be canceled
			if !input.Scan() {
				close(answers)
				return
			}
			answers <- strings.ToLower(strings.TrimSpace(input.Text()))
		}()
		select {
		case answer, open := <-answers:
			if answer == "yes" {
				return nil
			}
			if open && !refuses(answer) {
				continue
			}
		case <-ctx.Done():
			a.sayf("")
		}
		return &outcomeError{code: ExitRefused, err: errors.New("not confirmed; nothing was changed")}
	}
}

// stopReason returns the reason why ctx is done: its cause, or "interrupted" if it was canceled.
func stopReason(ctx context.Context) error {
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return errors.New("interrupted")
}

// by returns the user@host that is recorded as the author of a change.
func (a *app) by() string {
	name := ""
	for _, variable := range a.Env {
		key, value, _ := strings.Cut(variable, "=")
		if key == "USER" {
			name = value
		}
	}
	host, err := os.Hostname()
	if err != nil {
		host = ""
	}
	return cmp.Or(name, "unknown") + "@" + cmp.Or(host, "unknown")
}
