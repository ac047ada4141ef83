package pgctl

import (
	"context"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
)

const (
	noChecksums        = "--no-data-checksums"
	noChecksumsVersion = 180000
)

// initArgs returns the initdb arguments for a data directory.
func (f *bootstrapper) initArgs(ctx context.Context, dir string) []string {
	args := withInitDefaults(f.cfg.InitArgs, func() string { return f.defaultLocale(ctx) })
	if f.cfg.version < noChecksumsVersion { // Older versions lack this flag, and disable checksums by default.
		args = slices.DeleteFunc(args, func(argument string) bool { return argument == noChecksums })
	}
	return append([]string{"-D", dir, "-U", f.cfg.Superuser, "--auth=reject"}, args...)
}

// defaultLocale returns conf.DefaultLocale, or C if this host is known to lack it.
func (f *bootstrapper) defaultLocale(ctx context.Context) string {
	// musl has no such program, and accepts every name. Only the end of a long list is returned, so
	// the list is filtered first.
	const script = `locales=$(locale -a) || exit 1; echo "$locales" | grep -i -x 'C\.UTF-\{0,1\}8' || true`
	found, err := f.programs.Execute(ctx, process.Tool{Argv: []string{"/bin/sh", "-c", script}})
	if err != nil || strings.TrimSpace(found) != "" {
		return conf.DefaultLocale
	}
	f.log.WarnContext(ctx, "the default locale is not installed; a new cluster gets the locale C, which handles case only for ASCII", "locale", conf.DefaultLocale)
	return "C"
}

// withInitDefaults returns the user's initdb arguments, preceded by the defaults that they do not
// override.
func withInitDefaults(args []string, defaultLocale func() string) []string {
	encoding := initOption(args, "--encoding", "-E")
	locale := initOption(args, "--locale", "")
	if slices.Contains(args, "--no-locale") {
		locale = "C"
	}
	// Any locale except C works with only one encoding, which initdb then selects itself.
	impliesEncoding := slices.ContainsFunc([]string{locale, initOption(args, "--lc-ctype", "")}, func(name string) bool {
		return name != "" && name != "C" && name != "POSIX"
	})

	var defaults []string
	if encoding == "" && !impliesEncoding {
		encoding = "UTF8"
		defaults = append(defaults, "--encoding="+encoding)
	}
	isUTF8 := slices.Contains([]string{"UTF8", "UTF-8", "UNICODE"}, strings.ToUpper(encoding))
	switch {
	case locale != "":
	case isUTF8:
		defaults = append(defaults, "--locale="+defaultLocale())
	default:
		defaults = append(defaults, "--locale=C")
	}
	if !slices.Contains(args, noChecksums) {
		defaults = append(defaults, "--data-checksums")
	}
	return append(defaults, args...)
}

// initOption returns the last value of an initdb option, or "". The short name may be "".
func initOption(args []string, long, short string) (value string) {
	for i, argument := range args {
		isShort := short != "" && strings.HasPrefix(argument, short)
		switch {
		case (argument == long || isShort && argument == short) && i+1 < len(args):
			value = args[i+1]
		case strings.HasPrefix(argument, long+"="):
			value = argument[len(long)+1:]
		case isShort:
			value = argument[len(short):]
		}
	}
	return value
}
