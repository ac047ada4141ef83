package trial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// This file has the trials that end before the postmaster allocates anything.

// placeInFile matches the end of a complaint. It is of no use to the operator if the file is temporary.
var placeInFile = regexp.MustCompile(` in file ".*" line \d+$`)

// Parse has PostgreSQL parse the parameters in dir, which it creates and then removes.
func (r Runner) Parse(dir string, parameters map[string]string) error {
	if err := r.Programs.User.MakeDir(dir, 0o700); err != nil {
		return err
	}
	text := conf.Lines(withoutCustom(parameters))
	if err := r.Programs.User.WriteFile(filepath.Join(dir, conf.MainFile), []byte(text)); err != nil {
		return err
	}
	_, err := r.Programs.Run(r.Lifetime, "", "postgres", "-D", dir, "-C", "server_version")
	if failed := (*process.ToolError)(nil); errors.As(err, &failed) {
		cause := err
		if complaints := diagnose.Complaints(failed.Output); len(complaints) > 0 {
			for i, complaint := range complaints {
				complaints[i] = placeInFile.ReplaceAllString(complaint, "")
			}
			cause = errors.New(diagnose.Summarize(complaints))
		}
		err = &pg.FaultError{Kind: pg.ErrParameter, Path: r.Programs.BinDir, Err: cause, Remedy: "correct Config.Parameters"}
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// ParseFiles has PostgreSQL read the configuration files as it does at a start. It returns the errors
// if PostgreSQL refuses the files.
func (r Runner) ParseFiles(ctx context.Context, dataDir, mainFile string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	output, err := r.Programs.Run(ctx, "", "postgres", "-C", "server_version", "-D", dataDir, "--config_file="+mainFile,
		"--log_destination=stderr", "--log_min_messages=warning", "--log_error_verbosity=default", "--lc_messages=C")
	if _, refused := errors.AsType[*process.ToolError](err); !refused {
		return nil, err
	}
	if complaints := diagnose.Complaints(output); len(complaints) > 0 {
		return complaints, nil
	}
	return []string{cmp.Or(process.LastLine(output), err.Error())}, nil
}

// ErrNotInstalled indicates that a module does not exist.
var ErrNotInstalled = errors.New("it is not installed")

// LoadModule is LoadLibrary for pghad's own module.
func (r Runner) LoadModule(ctx context.Context, dir, like, path string) error {
	if strings.Contains(path, ",") { // The module finds its own entry after the last comma.
		return fmt.Errorf("its path %q contains a comma", path)
	}
	return r.LoadLibrary(ctx, dir, like, path, nil)
}

// LoadLibrary loads a library in a scratch postmaster, which then exits because it has nothing to listen on.
// Of the parameters, it uses shared_preload_libraries and dynamic_library_path. It creates the scratch
// directory dir from the data directory like, and removes it afterward.
func (r Runner) LoadLibrary(ctx context.Context, dir, like, path string, parameters map[string]string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer os.RemoveAll(dir) //nolint:errcheck // the next call reuses the directory
	libraries := pgquote.Identifier(path)
	if earlier := strings.TrimSpace(parameters["shared_preload_libraries"]); earlier != "" {
		libraries = earlier + "," + libraries
	}
	if err := makeScratchData(r.Programs.User, dir, like); err != nil {
		return err
	}
	args := []string{
		"-D", dir, "--config_file=" + os.DevNull, "--shared_preload_libraries=" + libraries,
		"--dynamic_library_path=" + cmp.Or(parameters["dynamic_library_path"], "$libdir"),
		"--listen_addresses=", "--unix_socket_directories=", "--shared_buffers=1MB", "--max_connections=10", "--huge_pages=off",
	}
	for name, value := range anySegmentSize {
		args = append(args, "--"+name+"="+value)
	}
	output, err := r.Programs.Run(ctx, "", "postgres", args...)
	if strings.Contains(output, "no socket created for listening") {
		return nil
	}
	if strings.Contains(output, `could not access file "`+path+`": No such file`) {
		return ErrNotInstalled
	}
	if _, message, found := strings.Cut(output, "FATAL:  "); found {
		message, _, _ = strings.Cut(message, "\n")
		return errors.New(message)
	}
	return cmp.Or(err, errors.New("the test server has exited without a message"))
}
