package cli

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/pghad/pghad/internal/timectx"
)

// watchInterval is the refresh interval of --watch.
const watchInterval = 2 * time.Second

// readerFlags holds the flags of a command that can refresh its output periodically.
type readerFlags struct {
	clientFlags
	watch bool
	every string
}

func (f *readerFlags) add(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	cmd.Flags().BoolVarP(&f.watch, "watch", "W", false, "refresh every 2s until interrupted")
	cmd.Flags().StringVarP(&f.every, "every", "w", "", "refresh at this `INTERVAL`, such as 5s or 5, until interrupted")
}

// pause returns the refresh interval, or 0 for a single run.
func (f *readerFlags) pause() (time.Duration, error) {
	if f.every == "" {
		if f.watch {
			return watchInterval, nil
		}
		return 0, nil
	}
	pause, err := readDuration(f.every)
	if err != nil || pause <= 0 {
		return 0, fmt.Errorf("invalid --every %q: use a positive duration like 5s", f.every)
	}
	return pause, nil
}

// repeat calls show periodically until ctx is done. On a terminal, each output replaces the
// previous one. Errors are displayed instead of returned, because the next attempt may succeed.
func (a *app) repeat(ctx context.Context, pause time.Duration, show func(once *app) error) error {
	clean := ""
	if out, is := a.Out.(*os.File); is && term.IsTerminal(int(out.Fd())) {
		clean = "\x1b[H\x1b[2J\x1b[3J"
	}
	for ctx.Err() == nil {
		var text bytes.Buffer
		once := *a
		once.Out = &text
		report(&text, show(&once))
		if ctx.Err() != nil {
			break // discard the output of an interrupted run
		}
		fmt.Fprint(a.Out, clean)
		if err := a.print(text.String()); err != nil {
			return err
		}
		_ = timectx.Pause(ctx, pause) // the loop condition handles cancellation
	}
	return nil //nolint:nilerr // Ctrl-C is the normal way to stop
}
