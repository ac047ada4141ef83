package migrate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// tree is a configuration of nested maps. It tracks which paths have been read.
type tree struct {
	values map[string]any
	read   []string
}

func (t *tree) find(path string) any {
	var at any = t.values
	for name := range strings.SplitSeq(path, ".") {
		level, _ := at.(map[string]any)
		at = level[name]
	}
	return at
}

// has reports whether path has a value.
func (t *tree) has(path string) bool { return t.find(path) != nil }

// skip marks path and everything below it as read.
func (t *tree) skip(path string) { t.read = append(t.read, path) }

// text returns the scalar at path, or an empty string.
func (t *tree) text(path string) string {
	t.skip(path)
	switch v := t.find(path).(type) {
	case nil, map[string]any, []any:
		return ""
	default:
		return fmt.Sprint(v)
	}
}

// boolean returns the value at path, and accepts any YAML spelling of true.
func (t *tree) boolean(path string) bool {
	return slices.Contains([]string{"true", "yes", "on", "1"}, strings.ToLower(t.text(path)))
}

// list returns the list at path. A string is split at commas.
func (t *tree) list(path string) []string {
	t.skip(path)
	items, is := t.find(path).([]any)
	if !is {
		return splitList(t.text(path))
	}
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = fmt.Sprint(item)
	}
	return texts
}

// names returns the sorted keys below path.
func (t *tree) names(path string) []string {
	level, _ := t.find(path).(map[string]any)
	return slices.Sorted(maps.Keys(level))
}

// unread returns the topmost paths under which nothing has been read.
func (t *tree) unread() []string {
	var left []string
	var walk func(prefix string, level map[string]any)
	walk = func(prefix string, level map[string]any) {
		for name, value := range level {
			path := prefix + name
			below := func(read string) bool { return strings.HasPrefix(read, path+".") }
			switch {
			case slices.Contains(t.read, path), value == nil:
			case slices.ContainsFunc(t.read, below):
				if deeper, is := value.(map[string]any); is {
					walk(path+".", deeper)
				}
			default:
				left = append(left, path)
			}
		}
	}
	walk("", t.values)
	return left
}
