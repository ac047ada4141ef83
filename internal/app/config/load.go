package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/input"
)

// Options specifies the sources of a configuration.
type Options struct {
	File   string   // empty to use only the environment
	Text   []byte   // the content of File; if it is nil, the file is read
	Env    []string // "NAME=value" entries, as returned by os.Environ
	Flags  []Flag   // override the file and the environment
	Record *Record  // cluster-wide configuration; overrides all other sources
	Asks   bool     // with Client, also read the API password in order to query the nodes
	Client bool     // load for a client command: node settings are optional and node secrets are not read

	CustomStore bool // the program supplies the store, so dcs.endpoints is optional
}

// Flag is a configuration value from the command line.
type Flag struct {
	Name string // the flag as typed, such as "--cluster"
	Key  string
	Text string // same syntax as an environment variable
}

// Load reads and validates a configuration without side effects. The error is an [*Error] that
// lists all problems.
func Load(opts Options) (*Config, error) {
	l := newLoader(opts)
	l.secrets()
	l.required()
	return l.finish(opts.Record)
}

// newLoader reads the file, the environment and the flags.
func newLoader(opts Options) *loader {
	config := &Config{file: opts.File, env: func() []string { return opts.Env }, origins: map[string]origin{}}
	l := &loader{opts: opts, keys: Keys(), config: config}
	l.defaults()
	if opts.File != "" {
		l.fromFile(opts.File)
	}
	l.fromEnv(opts.Env)
	for _, flag := range opts.Flags {
		l.fromText(flag.Key, origin{variable: flag.Name}, flag.Text)
	}
	return l
}

// finish applies the cluster-wide configuration and validates the result.
func (l *loader) finish(r *Record) (*Config, error) {
	// Do not keep the environment and flags, which may contain secrets.
	kept := Options{File: l.opts.File, Client: l.opts.Client, CustomStore: l.opts.CustomStore}
	l.config.base = &base{opts: kept, config: l.config.clone()}
	l.config.record = r
	l.fromRecord(r)
	if len(l.problems) > 0 {
		return nil, &Error{Problems: l.withCauses(nil)}
	}
	l.derive()
	l.check()
	if len(l.problems) > 0 {
		isUnrelated := func(warning Problem) bool { return !l.hasProblem(warning.Key) }
		return nil, &Error{Problems: l.withCauses(slices.DeleteFunc(l.config.Warnings(), isUnrelated))}
	}
	return l.config, nil
}

// withCauses returns the given causes, followed by the problems. It adds a hint about quotes around
// environment values, which are also hard to see.
func (l *loader) withCauses(causes []Problem) []Problem {
	problems := causes
	for _, problem := range l.problems {
		for _, entry := range l.opts.Env {
			name, text, _ := strings.Cut(entry, "=")
			if name == problem.Where && isQuoted(text) {
				problem.Sentence += "; remove the quotes around the value, which docker --env-file does not strip"
			}
		}
		problems = append(problems, problem)
	}
	return problems
}

// base is the local configuration, before the cluster-wide values are applied.
type base struct {
	opts   Options
	config *Config
}

type loader struct {
	opts     Options
	keys     []Key
	config   *Config
	unread   bool // the file could not be read, so missing keys are not reported
	problems []Problem
}

func (l *loader) problem(at origin, key, sentence string) {
	l.problems = append(l.problems, Problem{Where: at.String(), Key: key, Sentence: sentence})
}

// at records a problem with a key, at the position where the key was set.
func (l *loader) at(key, sentence string) {
	where, ok := l.config.origins[key]
	if !ok {
		where = origin{file: l.opts.File}
	}
	l.problem(where, key, sentence)
}

// isSet reports whether a key was set explicitly.
func (l *loader) isSet(key string) bool {
	_, ok := l.config.origins[key]
	return ok
}

func (l *loader) defaults() {
	for _, key := range l.keys {
		if key.Default == "" {
			continue
		}
		if err := store(key.field(l.config), value{kind: scalar, text: key.Default}); err != nil {
			panic(fmt.Sprintf("config: invalid default for %s: %s", key.Name, err)) // a bug in the key table
		}
	}
}

func (l *loader) fromFile(name string) {
	data := l.opts.Text
	if data == nil {
		var err error
		if data, err = readFile(name); err != nil {
			l.unread = true
			l.problem(origin{file: name}, "", fileProblem(err))
			return
		}
	}
	v, problem := parse(name, data)
	if problem != nil {
		l.unread = true
		l.problems = append(l.problems, *problem)
		return
	}
	l.walk("", v)
}

// fileProblem describes a file error without repeating the path.
func fileProblem(err error) string {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "no such file"
	case errors.Is(err, fs.ErrPermission):
		return "permission denied; use sudo, or make the file readable by the user that runs pghad"
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err.Error()
	}
	return err.Error()
}

// walk applies the fields of a YAML mapping to the configuration. The prefix is the dotted path of
// the enclosing section.
func (l *loader) walk(prefix string, v value) {
	for _, f := range v.fields {
		name := prefix + f.name
		i := slices.IndexFunc(l.keys, func(k Key) bool { return k.Name == name })
		group := slices.ContainsFunc(l.keys, func(k Key) bool { return strings.HasPrefix(k.Name, name+".") })
		switch {
		case i < 0 && !group:
			l.problem(f.at, name, cmp.Or(fromPatroni(name), "unknown key; "+l.suggest(prefix, f.name)))
		case group && f.kind == mapping:
			l.walk(name+".", f.value)
		case group && f.kind != null: // an empty section is ignored
			l.problem(f.value.at, name, fmt.Sprintf("found %s, but expected a section with the keys %s", f.kind, strings.Join(l.names(name+"."), ", ")))
		case !group && f.kind == null:
			l.problem(f.at, name, "has no value; add one or remove the key")
		case !group:
			l.set(l.keys[i], f.value)
		}
	}
}

// suggest returns a hint for an unknown key.
func (l *loader) suggest(prefix, name string) string {
	if r, found := findInvisible(name); found {
		return fmt.Sprintf("retype it without the invisible or typographic character %U", r)
	}
	names := l.names(prefix)
	if suggestion := nearestName(name, names); suggestion != "" {
		return "did you mean " + suggestion + "?"
	}
	completesName := func(n string) bool { return len(name) > 2 && strings.HasPrefix(n, name) }
	if i := slices.IndexFunc(names, completesName); i >= 0 && prefix != "" {
		return "did you mean " + names[i] + "?"
	}
	if prefix == "tags." {
		return "put custom tags in tags.free, as in {rack: r12}; the built-in tags are " + strings.Join(names, ", ")
	}
	for _, part := range []string{"postgres.", ""} { // prefer postgres.* keys, which are the most likely
		for _, key := range l.keys {
			if last := key.Name[strings.LastIndexByte(key.Name, '.')+1:]; last == name && strings.HasPrefix(key.Name, part) {
				return "did you mean " + key.Name + "?"
			}
		}
	}
	return "valid keys here are " + strings.Join(names, ", ")
}

// names returns the path components that can follow prefix, in table order.
func (l *loader) names(prefix string) []string {
	var names []string
	for _, key := range l.keys {
		if rest, ok := strings.CutPrefix(key.Name, prefix); ok {
			first, _, _ := strings.Cut(rest, ".")
			if !slices.Contains(names, first) {
				names = append(names, first)
			}
		}
	}
	return names
}

func (l *loader) set(key Key, v value) {
	if key.allowString && v.kind == scalar {
		v = key.splitText(v.at, v.text)
	}
	if err := store(key.field(l.config), v); err != nil {
		sentence := err.Error()
		if key.Name == "bootstrap" && v.kind == mapping {
			sentence = "looks like Patroni's bootstrap section, but pghad expects a boolean; set it to true on one node, and move the settings to initdb, postgres.parameters and postgres.hba"
		}
		l.problem(v.at, key.Name, sentence)
		return
	}
	if text, is := key.field(l.config).(*string); is {
		for _, choice := range key.OneOf { // also accept Patroni's spellings, such as INFO and WARNING
			if strings.EqualFold(choice, *text) || choice == "warn" && strings.EqualFold("warning", *text) {
				*text = choice
			}
		}
	}
	l.config.origins[key.Name] = v.at
	l.config.noteEntries(key.Name, v)
}

// secrets reads the password files.
func (l *loader) secrets() {
	l.secret("dcs.password", &l.config.DCS.Password, &l.config.DCS.PasswordFile)
	if !l.opts.Client {
		l.secret("postgres.replication.password", &l.config.Postgres.Replication.Password, &l.config.Postgres.Replication.PasswordFile)
	}
	if !l.opts.Client || l.opts.Asks {
		l.secret("api.password", &l.config.API.Password, &l.config.API.PasswordFile)
	}
}

// secret reads a secret from its file. If both the secret's key and the corresponding _file key are
// set, the key that comes from the environment takes precedence. Setting both keys in the same
// source is an error.
func (l *loader) secret(key string, secret *Secret, file *string) {
	if *file == "" {
		return
	}
	fileKey := key + "_file"
	if !secret.IsZero() {
		direct := l.config.origins[key].variable != ""
		viaFile := l.config.origins[fileKey].variable != ""
		switch {
		case direct == viaFile:
			l.at(fileKey, "conflicts with "+key+"; set only one of them")
			return
		case direct:
			*file = ""
			return
		}
	}
	found, err := ReadSecretFile(*file)
	if err != nil {
		l.at(fileKey, err.Error())
		return
	}
	*secret = found
}

// ReadSecretFile reads a password file. The error starts with the path and never contains any of
// the file's content.
func ReadSecretFile(path string) (Secret, error) {
	file, err := os.Open(path) //nolint:gosec // the path comes from the user's configuration
	if err != nil {
		return Secret{}, fmt.Errorf("%s: %s", path, fileProblem(err))
	}
	defer file.Close() //nolint:errcheck // the file is only read
	data, err := io.ReadAll(io.LimitReader(file, maxSecret+1))
	if err != nil {
		return Secret{}, fmt.Errorf("%s: %s", path, fileProblem(err))
	}
	text := strings.TrimRight(input.Text(data), "\r\n")
	if text == "" || len(text) > maxSecret || strings.ContainsAny(text, "\r\n\x00") {
		return Secret{}, fmt.Errorf("%s: invalid password file; it must contain only the password, on one line", path)
	}
	return NewSecret(text), nil
}

// maxSecret limits the size of a password file. A larger file is almost certainly the wrong file.
const maxSecret = 64 << 10

// requires reports whether this configuration needs a value for a key.
func (l *loader) requires(key Key) bool {
	switch {
	case key.Name == "dcs.endpoints" && (l.opts.CustomStore || l.config.DCS.endpointsOptional()):
		return false
	case key.Name == "postgres.data_dir" && l.config.Witness.Enabled:
		return false
	case l.opts.Client:
		return key.need == forClient
	}
	return key.need != optional
}

// required records a problem for each required key that is missing.
func (l *loader) required() {
	if l.unread {
		return
	}
	for _, key := range l.keys {
		if !l.requires(key) || l.isSet(key.Name) || l.hasProblem(key.Name) {
			continue
		}
		l.problem(origin{file: l.opts.File}, key.Name, "is required ("+key.Doc+"); set it in the file, or set "+key.Env())
	}
}

// hasProblem reports whether a problem has already been recorded for the key.
func (l *loader) hasProblem(name string) bool {
	return slices.ContainsFunc(l.problems, func(p Problem) bool { return p.Key == name })
}

func isQuoted(text string) bool {
	if len(text) < 2 || text[0] != text[len(text)-1] {
		return false
	}
	return text[0] == '"' || text[0] == '\''
}
