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

	"github.com/pghad/pghad/internal/app/task"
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
	return task.Usage(errors.New("cannot prompt for confirmation without a terminal; use --yes"))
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
		return task.Refused(errors.New("not confirmed; nothing was changed"))
	}
}

// by returns the user@host that is recorded as the author of a change.
func (a *app) by() string {
	host, _ := os.Hostname() // It is empty after an error.
	return cmp.Or(task.Getenv(a.Env, "SUDO_USER"), task.Getenv(a.Env, "USER"), "unknown") + "@" + cmp.Or(host, "unknown")
}

// ui implements task.UI on the streams of an invocation.
type ui struct {
	app *app
	yes bool // the user has agreed in advance
}

func (u ui) Sayf(format string, args ...any) { u.app.sayf(format, args...) }
func (u ui) Print(text string) error         { return u.app.printEarly(text) }

func (u ui) Confirm(ctx context.Context, question string, notes ...string) error {
	if u.yes {
		return nil
	}
	for _, note := range notes {
		u.Sayf("%s", note)
	}
	return u.app.confirm(ctx, question)
}
