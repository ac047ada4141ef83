package config

import (
	"slices"
	"strings"
)

const envPrefix = "PGHAD_"

// FileVariable is the environment variable that sets the default configuration file.
const FileVariable = envPrefix + "CONFIG"

// foreignPrefixes lists the prefixes of the variables that Kubernetes sets in every container for a
// service named pghad.
var foreignPrefixes = []string{envPrefix + "SERVICE_", envPrefix + "PORT"}

// SecretVariables returns the names of the environment variables that contain secrets.
func SecretVariables() []string {
	var names []string
	for _, key := range Keys() {
		if key.Secret() {
			names = append(names, key.Env())
		}
	}
	return names
}

// WithoutSecrets returns a copy of env without the secret variables, for passing to another
// program.
func WithoutSecrets(env []string) []string {
	secret := SecretVariables()
	return slices.DeleteFunc(slices.Clone(env), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return slices.Contains(secret, name)
	})
}

// Environment returns the environment that the configuration was loaded from, for passing to
// another pghad process.
func (c *Config) Environment() []string { return c.env() }

// fromEnv applies the PGHAD_ variables in env.
func (l *loader) fromEnv(env []string) {
	names := make([]string, len(l.keys))
	for i, key := range l.keys {
		names[i] = key.Env()
	}
	for _, entry := range slices.Sorted(slices.Values(env)) {
		name, text, _ := strings.Cut(entry, "=")
		foreign := slices.ContainsFunc(foreignPrefixes, func(p string) bool { return strings.HasPrefix(name, p) })
		namesKey := strings.HasPrefix(name, envPrefix) && !foreign && name != FileVariable
		if !namesKey || text == "" {
			continue
		}
		at := origin{variable: name}
		i := slices.Index(names, name)
		if i < 0 {
			sentence := "unknown environment variable; remove it, or run pghad help config to list the valid ones"
			if suggestion := nearestName(name, lower(names)); suggestion != "" {
				sentence = "unknown environment variable; did you mean " + strings.ToUpper(suggestion) + "?"
			}
			l.problem(at, "", sentence)
			continue
		}
		l.fromText(l.keys[i].Name, at, text)
	}
}

// fromText applies the value of an environment variable or flag.
func (l *loader) fromText(name string, at origin, text string) {
	i := slices.IndexFunc(l.keys, func(k Key) bool { return k.Name == name })
	v, problem := l.keys[i].parse(at, text)
	if problem != nil {
		l.problems = append(l.problems, *problem)
		return
	}
	l.set(l.keys[i], v)
}

func lower(names []string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = strings.ToLower(name)
	}
	return out
}

// parse parses the value of an environment variable or flag. Only lists and maps are parsed as
// YAML, because a password can contain any character.
func (k Key) parse(at origin, text string) (value, *Problem) {
	trimmed := strings.TrimSpace(text)
	switch k.field(&Config{}).(type) {
	case *[]string:
		if !strings.HasPrefix(trimmed, "[") {
			return k.splitText(at, text), nil
		}
	case *map[string]string:
		if !strings.HasPrefix(trimmed, "{") {
			return value{}, &Problem{Where: at.String(), Key: k.Name, Sentence: "expected a map; use the form {name: value, name: value}"}
		}
	default:
		return value{at: at, kind: scalar, text: text}, nil
	}
	v, problem := parseFlow(trimmed)
	if problem != nil {
		return value{}, &Problem{Where: at.String(), Key: k.Name, Sentence: problem.Sentence}
	}
	v.at = at
	return v, nil
}

// parseFlow parses a YAML flow sequence or mapping, that is, "[...]" or "{...}".
func parseFlow(text string) (value, *Problem) {
	v, problem := parse("", []byte("value: "+text))
	if problem != nil {
		return value{}, problem
	}
	return v.fields[0].value, nil
}

func (k Key) splitText(at origin, text string) value {
	separator := k.split
	if separator == "" {
		separator = ","
	}
	v := value{at: at, kind: list}
	for item := range strings.SplitSeq(text, separator) {
		item = strings.TrimSpace(item)
		if item != "" {
			v.items = append(v.items, value{at: at, kind: scalar, text: item})
		}
	}
	return v
}
