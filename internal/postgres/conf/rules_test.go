package conf

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSplitRule(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"  # comment":           "",
		"a\tb, c,,d  e # f":     "a|b,c,d|e",
		"a , b ,c d,":           "a|b|c|d",
		`a"b c#,"d "e""f" "" g`: `ab c#,d|e"f||g`,
		`a "b # c`:              "a|b # c",
		"a, # b":                "a",
	} {
		var values []string
		rule := SplitRule(line)
		for _, field := range rule {
			values = append(values, field.Value())
		}
		require.Equal(t, want, strings.Join(values, "|"), line)
		require.Equal(t, rule, SplitRule(rule.String()), line)
	}
}
