package mutant

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// selector is the environment variable that activates one of the combined mutants.
const selector = "PGHAD_MUTANT"

// Combine is like Overlay for many mutants, which then need only one build. A program that was built
// with the overlay has no defect unless its environment contains the Env of a mutant.
//
// The patches may change the bodies of functions, and add imports and declarations.
func Combine(dir, root string, mutants []*Mutant) (string, error) {
	files := map[string]*combinedFile{}
	for _, m := range mutants {
		for _, patch := range m.files {
			if files[patch.path] == nil {
				file, err := openCombined(filepath.Join(root, patch.path))
				if err != nil {
					return "", fmt.Errorf("mutant %s: %w", m.Name, err)
				}
				files[patch.path] = file
			}
			if err := files[patch.path].add(m.Name, patch); err != nil {
				return "", fmt.Errorf("mutant %s: %w", m.Name, err)
			}
		}
	}
	sources := map[string]string{}
	for path, file := range files {
		sources[path] = file.String()
		sources[filepath.Join(filepath.Dir(path), "active_mutant.go")] = fmt.Sprintf(
			"package %s\n\nimport \"os\"\n\nvar activeMutant = os.Getenv(%q)\n", file.original.syntax.Name, selector)
	}
	return writeOverlay(dir, root, sources)
}

// Env returns the environment variable that activates m in a program that was built with Combine.
func (m *Mutant) Env() string { return selector + "=" + m.Name }

// combinedFile is a source file in which each changed function starts with a branch for each mutant.
type combinedFile struct {
	original goFile
	inserts  map[token.Pos]string // the text to insert before each position of the original
}

func openCombined(path string) (*combinedFile, error) {
	text, err := os.ReadFile(path) //nolint:gosec // a file of this module
	if err != nil {
		return nil, err
	}
	original, err := parseGo(string(text))
	return &combinedFile{original: original, inserts: map[token.Pos]string{}}, err
}

// add adds the changes of a patch.
func (c *combinedFile) add(name string, patch filePatch) error {
	text, err := patch.apply(c.original.source)
	if err != nil {
		return err
	}
	patched, err := parseGo(text)
	if err != nil {
		return fmt.Errorf("%s: %w", patch.path, err)
	}
	for key := range c.original.declarations {
		if _, kept := patched.declarations[key]; !kept {
			return fmt.Errorf("%s: the patch changes more than the bodies of functions: %s", patch.path, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(patched.declarations)) {
		after := patched.declarations[key]
		before, existed := c.original.declarations[key]
		function, _ := after.(*ast.FuncDecl)
		original, isFunction := before.(*ast.FuncDecl)
		switch _, isImport := after.(*ast.ImportSpec); {
		case !existed && isImport:
			c.insertOnce(c.original.syntax.Name.End(), "\nimport "+key)
		case !existed:
			c.insertOnce(c.original.syntax.FileEnd, "\n"+patched.text(after))
		case isFunction && patched.text(after) != c.original.text(before):
			c.insertOnce(original.Body.Lbrace+1, patched.branch(name, function))
		}
	}
	return nil
}

func (c *combinedFile) insertOnce(at token.Pos, text string) {
	if !strings.Contains(c.inserts[at], text) {
		c.inserts[at] += text
	}
}

// String returns the combined source.
func (c *combinedFile) String() string {
	var out strings.Builder
	from := c.original.syntax.FileStart
	for _, at := range slices.Sorted(maps.Keys(c.inserts)) {
		out.WriteString(c.original.between(from, at))
		out.WriteString(c.inserts[at])
		from = at
	}
	return out.String() + c.original.between(from, c.original.syntax.FileEnd)
}

// goFile is a parsed source file.
type goFile struct {
	source string
	syntax *ast.File
	// declarations has each function under its signature, and everything else under its whole text.
	declarations map[string]ast.Node
}

func parseGo(source string) (goFile, error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		return goFile{}, err
	}
	f := goFile{source: source, syntax: syntax, declarations: map[string]ast.Node{}}
	for _, spec := range syntax.Imports {
		f.declarations[f.text(spec)] = spec
	}
	for _, decl := range syntax.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			f.declarations[f.text(decl.Type)] = decl
		case *ast.GenDecl:
			if decl.Tok != token.IMPORT {
				f.declarations[f.text(decl)] = decl
			}
		}
	}
	return f, nil
}

// branch returns a statement that runs the body of a function, and returns, if the named mutant is
// active. The body becomes a closure, so that named results and deferred calls keep their meaning.
func (f goFile) branch(name string, function *ast.FuncDecl) string {
	call := fmt.Sprintf("func() %s(); return", f.text(function.Body))
	if results := function.Type.Results; results != nil {
		call = fmt.Sprintf("return func() %s %s()", f.text(results), f.text(function.Body))
	}
	return fmt.Sprintf("\nif activeMutant == %q { %s }\n", name, call)
}

func (f goFile) text(node ast.Node) string { return f.between(node.Pos(), node.End()) }

func (f goFile) between(from, to token.Pos) string {
	return f.source[from-f.syntax.FileStart : to-f.syntax.FileStart]
}
