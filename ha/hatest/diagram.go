package hatest

import (
	"io"

	"github.com/pghad/pghad/ha/hatest/internal/diagram"
)

// WriteDiagram converts a transcript to a Mermaid sequence diagram. It shows store writes, requests
// between agents, server operations, log messages and incidents. For a long run it shows only the
// end.
func WriteDiagram(out io.Writer, transcript io.Reader) error { return diagram.Write(out, transcript) }
