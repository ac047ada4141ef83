package walarchive_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/walarchive"
)

const (
	first   = "000000010000000000000001"
	second  = "000000010000000000000002"
	absent  = "000000010000000000000003"
	patient = 10 * time.Minute
)

// fixture is a data directory with an archive in its subdirectory "archive".
type fixture struct {
	t     *testing.T
	shell walarchive.Shell
}

func newFixture(t *testing.T, files ...string) fixture {
	t.Helper()
	f := fixture{t: t, shell: walarchive.Shell{DataDir: t.TempDir()}}
	require.NoError(t, os.Mkdir(f.path("pg_wal"), 0o700))
	require.NoError(t, os.Mkdir(f.path("archive"), 0o700))
	for _, name := range files {
		f.write("archive/"+name, "content of "+name)
	}
	return f
}

func (f fixture) path(name string) string { return filepath.Join(f.shell.DataDir, name) }

func (f fixture) write(name, content string) {
	f.t.Helper()
	require.NoError(f.t, os.WriteFile(f.path(name), []byte(content), 0o600))
}

func (f fixture) read(name string) string {
	f.t.Helper()
	content, err := host.ReadIfExists(f.path(name))
	require.NoError(f.t, err)
	return content
}

// reader returns a reader whose command first runs a fault, with the number of the call in $n.
func (f fixture) reader(fault string) *walarchive.Reader {
	command := "echo %f >>calls; n=$(wc -l <calls)\n" + fault + "\ncp archive/%f %p"
	return &walarchive.Reader{Shell: f.shell, Command: command, Expected: []string{first}, Clock: clock.New(), Timeout: patient}
}

func (f fixture) calls() int { return strings.Count(f.read("calls"), "\n") }

func TestReaderDistinguishesMissingFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t, first, second)
	r := f.reader("")
	content, err := r.Read(t.Context(), second)
	require.NoError(t, err)
	require.Equal(t, "content of "+second, string(content))
	require.Equal(t, 1, f.calls(), "a file that exists needs no evidence")

	content, err = r.Read(t.Context(), absent)
	require.NoError(t, err)
	require.Nil(t, content)
	missing, err := r.Missing(t.Context(), []string{first, absent, second})
	require.NoError(t, err)
	require.Equal(t, []string{absent}, missing)

	f.write("archive/"+absent, "late")
	found, err := r.Fetch(t.Context(), absent, "pg_wal/RECOVERYXLOG")
	require.NoError(t, err)
	require.True(t, found, "a segment may have been archived since the last request")
	left, err := os.ReadDir(f.path("pg_wal"))
	require.NoError(t, err)
	require.Len(t, left, 1)
}

// TestOutageIsNeverAMissingFile starts and ends an outage at every call.
func TestOutageIsNeverAMissingFile(t *testing.T) {
	t.Parallel()
	for _, failure := range []string{"exit 1", "exit 103", "exit 255", "kill -9 $$", "exit 0", ": >%p; exit 0"} {
		for _, length := range []int{1, 2, 3, 4, 5, 1000} {
			f := newFixture(t, first, second)
			content, err := f.reader(fmt.Sprintf("[ $n -gt %d ] || { %s; }", length, failure)).Read(t.Context(), second)
			require.True(t, err != nil || string(content) == "content of "+second, "%s for %d calls", failure, length)
		}
		for start := 1; start <= 5; start++ {
			f := newFixture(t, first)
			_, err := f.reader(fmt.Sprintf("[ $n -lt %d ] || { %s; }", start, failure)).Read(t.Context(), absent)
			require.Error(t, err, "%s from call %d", failure, start)
		}
	}
}

func TestReaderRejectsMisleadingAnswers(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]string{
		"damaged file":          "[ %f != " + second + " ] || { echo 'ERROR: [029]: checksum' >&2; exit 29; }",
		"truncated file":        "[ %f != " + second + " ] || { : >%p; exit 0; }",
		"content for any name":  "[ %f != " + second + " ] || exit 1; echo 404 >%p; exit 0",
		"only history files":    "case %f in *.history) ;; *) [ $n -eq 1 ] || exit 1;; esac",
		"evidence has expired":  "[ $n -le 2 ] || exit 1",
		"the same error always": "[ $n -le 2 ] || exit 103",
	} {
		f := newFixture(t, first, second, "00000002.history")
		r := f.reader(fault)
		for _, name := range []string{first, "00000002.history"} {
			_, err := r.Read(t.Context(), name)
			require.NoError(t, err)
		}
		_, err := r.Read(t.Context(), second)
		require.Error(t, err, name)
	}
}

// TestReaderWithAlternatingFailures imitates two servers behind one name, of which one is down.
func TestReaderWithAlternatingFailures(t *testing.T) {
	t.Parallel()
	content, err := newFixture(t, first, second).reader("[ $((n %% 2)) -eq 0 ] || exit 1").Read(t.Context(), second)
	require.True(t, err != nil || content != nil)
}

func TestBatchWithAnUnreliableArchive(t *testing.T) {
	t.Parallel()
	f := newFixture(t, first, second, absent)
	// One file fails once, which shows that two failures of the other prove nothing.
	r := f.reader("case %f in " + second + ") ! mkdir once || exit 1;; " + absent + ") ! { mkdir one || mkdir two; } || exit 1;; esac")
	_, err := r.Missing(t.Context(), []string{second, absent})
	require.Error(t, err)
}

func TestReaderRetries(t *testing.T) {
	t.Parallel()
	f, mock := newFixture(t, first, second), clock.NewMock()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		for ctx.Err() == nil {
			mock.Add(time.Second)
		}
	}()
	r := f.reader("[ ! -e outage ] || { echo 'ERROR: no route to host' >&2; exit 1; }")
	r.Clock, r.Timeout, r.RetryTime = mock, 1000*time.Hour, time.Minute

	f.write("outage", "")
	_, err := r.Read(ctx, second)
	require.ErrorContains(t, err, "no route to host", "the error must have the tool's message")

	r.OnRetry = func(error) { require.NoError(t, os.Remove(f.path("outage"))) }
	r.RetryTime = 10 * time.Minute
	content, err := r.Read(ctx, second)
	require.NoError(t, err)
	require.NotNil(t, content)

	r.Command, r.OnRetry = "/no/such/program", func(error) { t.Error("waiting does not install a program") }
	_, err = r.Read(ctx, second)
	require.ErrorContains(t, err, "/no/such/program")
}

func TestReaderAbandonsAHungCommand(t *testing.T) {
	t.Parallel()
	r := newFixture(t, first, second).reader("sleep 600")
	r.Timeout = 100 * time.Millisecond
	_, err := r.Missing(t.Context(), []string{second, absent})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// TestPrefetcherSurvives runs a command that leaves a process behind, which keeps its output open.
func TestPrefetcherSurvives(t *testing.T) {
	t.Parallel()
	f := newFixture(t, first)
	_, err := f.reader("(until [ -e go ] || [ ! -d archive ]; do sleep 0.01; done; echo output && echo yes >survived) &").Read(t.Context(), first)
	require.NoError(t, err)
	f.write("go", "")
	require.Eventually(t, func() bool { return f.read("survived") != "" }, time.Minute, 10*time.Millisecond)
}

// TestHistoryFilesArriveDuringASearch imitates a primary that archives a file during each attempt, for
// longer than the reader retries a failure.
func TestHistoryFilesArriveDuringASearch(t *testing.T) {
	t.Parallel()
	f := newFixture(t, first)
	names := []string{"00000002.history", "00000003.history", "00000004.history", "00000005.history", "00000006.history"}
	r := f.reader(`[ %f != 7FFFFFFF.history ] || for t in 6 5 4 3; do
		file=archive/0000000$t.history; [ -e $file ] || { echo history >$file; break; }
	done`)
	r.RetryTime = time.Nanosecond
	missing, err := r.Missing(t.Context(), names)
	require.NoError(t, err)
	require.Equal(t, names[:1], missing)
}
