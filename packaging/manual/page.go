package main

import (
	"fmt"
	"regexp"
	"strings"
)

// edition is the pghad release that the pages describe.
type edition struct{ version, date string }

// page holds the content of a man page as plain text.
type page struct {
	name              string
	command           string // the command as typed, such as "pghad store members"
	section           int
	short, synopsis   string
	text              string
	commands, options []item
	examples          string
	seeAlso           []string // references such as pghad(1)
}

// item is a command or an option and its description.
type item struct{ name, text string }

// optionLine matches one line of cobra's flag list: the flag and its argument, followed by the
// description in a second column.
var optionLine = regexp.MustCompile(`^ +(-.*?) {3,}(.*)$`)

// flagItems parses cobra's flag list.
func flagItems(usages string) []item {
	var items []item
	for line := range strings.Lines(usages) {
		if found := optionLine.FindStringSubmatch(strings.TrimRight(line, "\n")); found != nil {
			items = append(items, item{found[1], found[2]})
		}
	}
	return items
}

// roff renders the page with the man(7) macros.
func (p page) roff(about edition) string {
	var out strings.Builder
	fmt.Fprintf(&out, ".TH %s %d %q %q\n", escape(strings.ToUpper(p.name)), p.section, about.date, "pghad "+about.version)
	fmt.Fprintf(&out, ".SH NAME\n%s \\- %s\n", escape(p.name), escape(p.short))
	fmt.Fprintf(&out, ".SH SYNOPSIS\n.nf\n%s\n.fi\n", escape(p.synopsis))
	out.WriteString(".SH DESCRIPTION\n")
	writeText(&out, p.text)
	writeItems(&out, "COMMANDS", p.commands)
	writeItems(&out, "OPTIONS", p.options)
	if p.examples != "" {
		fmt.Fprintf(&out, ".SH EXAMPLES\n.nf\n%s\n.fi\n", escape(p.examples))
	}
	if len(p.seeAlso) > 0 {
		fmt.Fprintf(&out, ".SH SEE ALSO\n%s\n", escape(strings.Join(p.seeAlso, ",\n")))
	}
	return out.String()
}

func writeItems(out *strings.Builder, title string, items []item) {
	if len(items) == 0 {
		return
	}
	fmt.Fprintf(out, ".SH %s\n", title)
	for _, i := range items {
		fmt.Fprintf(out, ".TP\n\\fB%s\\fR\n%s\n", escape(i.name), escape(i.text))
	}
}

// writeText renders the paragraphs of a text. An indented paragraph is kept verbatim, a line
// followed by indented lines becomes a term and its definition, and any other paragraph is filled.
func writeText(out *strings.Builder, text string) {
	for paragraph := range strings.SplitSeq(strings.Trim(text, "\n"), "\n\n") {
		first, below, _ := strings.Cut(paragraph, "\n")
		switch {
		case strings.HasPrefix(first, " "):
			fmt.Fprintf(out, ".PP\n.nf\n%s\n.fi\n", escape(paragraph))
		case strings.HasPrefix(below, "    "):
			below = strings.ReplaceAll(strings.TrimSpace(below), "\n    ", "\n")
			fmt.Fprintf(out, ".TP\n\\fB%s\\fR\n%s\n", escape(first), strings.ReplaceAll(escape(below), "\n", "\n.br\n"))
		default:
			fmt.Fprintf(out, ".PP\n%s\n", escape(paragraph))
		}
	}
}

// escaper stops roff from interpreting text as requests and from typesetting ASCII hyphens.
var escaper = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n.", "\n\\&.", "\n'", "\n\\&'")

// escape escapes text for use at the start of a line or within one.
func escape(text string) string {
	text = escaper.Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return text
}
