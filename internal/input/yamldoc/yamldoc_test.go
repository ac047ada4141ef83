package yamldoc

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/input"
)

// TestLimits is not parallel, because it measures the allocations of the process.
func TestLimits(t *testing.T) {
	lines := func(n int, line func(i int) string) string {
		var b strings.Builder
		for i := range n {
			b.WriteString(line(i) + "\n")
		}
		return b.String()
	}
	fill := func(text string) string { return strings.Repeat(text, (input.MaxSize-10)/len(text)) }
	indented := func(i int) string { return strings.Repeat(" ", i) + "a:" }
	numbered := func(i int) string { return fmt.Sprintf("k%d: v", i) }
	multiplying := func(i int) string {
		return fmt.Sprintf("a%d: &a%[1]d [%s]", i+1, strings.Repeat(fmt.Sprintf("*a%d, ", i), 9))
	}
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"deepest":             {lines(maxDepth, indented), nil},
		"most keys":           {lines(maxEntries, numbered), nil},
		"brackets in quotes":  {"a: '" + strings.Repeat("[", 100) + "' # " + strings.Repeat("{", 100), nil},
		"size":                {strings.Repeat("#", input.MaxSize+1), input.ErrSize},
		"indentation":         {lines(maxDepth+1, indented), errDepth},
		"brackets":            {fill("["), errDepth},
		"braces":              {fill("{a: "), errDepth},
		"dashes":              {fill("- "), errDepth},
		"both styles":         {lines(maxDepth-1, indented) + strings.Repeat(" ", maxDepth) + "[[a]]", errDepth},
		"keys":                {lines(maxEntries+1, numbered), errEntries},
		"elements":            {"[" + strings.Repeat("a,", maxEntries+1) + "]", errEntries},
		"half a million keys": {"a: {" + fill("a,") + "}", errIndicators},
		"quotes":              {"a: [" + fill(`""`) + "]", errIndicators},
		"comments":            {fill("#\n"), errIndicators},
		"tags":                {fill("!a "), errIndicators},
		"long key":            {strings.Repeat("a", maxKey+1) + ": b", errKey},
		"recursive alias":     {"a: &a [*a]", errDepth},
		"multiplying aliases": {"a0: &a0 x\n" + lines(20, multiplying), errEntries},
		"aliases of long text": {
			"a: &a " + strings.Repeat("x", 1000) + "\nb: [" + strings.Repeat("*a,", 2000) + "]", input.ErrSize,
		},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Parse([]byte(c.text))
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(128<<20), name)
		if c.want == nil {
			require.Nil(t, err, name)
			continue
		}
		require.NotNil(t, err, name)
		require.ErrorIs(t, err, c.want, name)
	}
}

// TestInvalidCharacterInComment verifies that the parser's lookahead, which ignores errors, never
// ends a document early.
func TestInvalidCharacterInComment(t *testing.T) {
	t.Parallel()
	for n := range 1100 {
		_, err := Parse([]byte("a: 1\n" + strings.Repeat("#\n", n) + "#\x01\nb: 2\n"))
		require.Equal(t, &Error{n + 2, 2, errCharacter}, err)
	}
}

func TestFromJSON(t *testing.T) {
	t.Parallel()
	got, err := FromJSON([]byte(`{"z": [{"role": "primary", "lsn": 18446744073709551615}], "a": {}, "none": null, "ok": true,
		"strings": ["on", "010", "12:30", "", "null", "a: b", "\u007f"]}`))
	require.NoError(t, err)
	require.Equal(t, `z:
- role: primary
  lsn: 18446744073709551615
a: {}
none: null
ok: true
strings:
- "on"
- "010"
- "12:30"
- ""
- "null"
- 'a: b'
- "\x7F"
`, string(got))
}
