package api

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
)

const (
	promisePath = "/peer/promise"
	format      = 1 // protocol version; the rules of record.Format apply

	maxBody = 16 << 10  // maximum size of a request or response, in bytes
	maxID   = 64        // maximum length of a request ID, in bytes
	maxFor  = time.Hour // maximum duration of a promise; longer than any lease
)

// wireRequest is the body of a promise request.
type wireRequest struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
	ha.PromiseRequest
}

func newWireRequest(ask ha.PromiseRequest) wireRequest {
	return wireRequest{Format: format, ID: rand.Text(), PromiseRequest: ask}
}

// wireResponse is the body of the response to a promise request.
type wireResponse struct {
	Format  int           `json:"format"`
	ID      string        `json:"id"`
	Cluster string        `json:"cluster"`
	Term    uint64        `json:"term"`
	Member  quorum.Member `json:"member"`
	Given   *bool         `json:"given"` // nil if missing, which makes the response invalid
	Why     string        `json:"why,omitempty"`
	Wait    bool          `json:"wait,omitempty"`
	Ticket  int64         `json:"ticket,omitempty"`
	Hung    bool          `json:"hung,omitempty"`
}

// readRequest parses and validates a promise request. Its error is sent to the client.
func readRequest(body []byte) (wireRequest, error) {
	var q wireRequest
	if err := decode(body, &q); err != nil {
		return wireRequest{}, err
	}
	switch {
	case q.ID == "" || len(q.ID) > maxID:
		return wireRequest{}, fmt.Errorf("id must have 1 to %d characters", maxID)
	case q.Cluster == "":
		return wireRequest{}, errors.New("cluster is required")
	case q.Term == 0:
		return wireRequest{}, errors.New("term is required")
	case q.Primary == quorum.Member{}:
		return wireRequest{}, errors.New("primary is required")
	case q.Member == quorum.Member{}:
		return wireRequest{}, errors.New("member is required")
	case q.For <= 0 || q.For > maxFor:
		return wireRequest{}, fmt.Errorf("invalid value %d for \"for\": expected a positive number of nanoseconds, at most %s", q.For, maxFor)
	}
	return q, nil
}

// responseTo returns the response that carries a promise.
func responseTo(q wireRequest, promise ha.Promise) wireResponse {
	return wireResponse{
		Format: format, ID: q.ID, Cluster: q.Cluster, Term: q.Term,
		Member: promise.Member, Given: &promise.Given, Why: promise.Why, Wait: promise.Wait, Ticket: promise.Ticket, Hung: promise.Hung,
	}
}

// decodeResponse parses a response and checks that it belongs to q. It does not check which member
// sent it.
func decodeResponse(body []byte, q wireRequest) (wireResponse, error) {
	var a wireResponse
	if err := decode(body, &a); err != nil {
		return a, fmt.Errorf("unexpected response: %w", err)
	}
	switch {
	case a.Given == nil:
		return a, errors.New("unexpected response: \"given\" is missing")
	case a.ID != q.ID:
		return a, errors.New("response belongs to another request")
	case a.Cluster != q.Cluster:
		return a, fmt.Errorf("response is from cluster %q", a.Cluster)
	case a.Term != q.Term:
		return a, fmt.Errorf("response is for term %d, not %d", a.Term, q.Term)
	}
	return a, nil
}

// readProbe validates the response to a probe. A node that has not given a promise yet does not
// identify itself.
func readProbe(body []byte, q wireRequest, name string) error {
	a, err := decodeResponse(body, q)
	if err == nil && a.Member.Node != "" && a.Member.Node != name {
		err = fmt.Errorf("response is from node %s, not %s; each node needs its own API address", a.Member.Node, name)
	}
	return err
}

// readResponse parses a response and checks that it comes from the member that q addresses.
func readResponse(body []byte, q wireRequest) (ha.Promise, error) {
	a, err := decodeResponse(body, q)
	if err != nil {
		return ha.Promise{}, err
	}
	switch {
	case a.Member == quorum.Member{} && !*a.Given: // the node has no data or has not inspected it yet
		return ha.Promise{}, fmt.Errorf("response does not identify the member: %q", a.Why)
	case a.Member != q.Member:
		return ha.Promise{}, fmt.Errorf("response is from member %q, not %q: %q", a.Member, q.Member, a.Why)
	}
	return ha.Promise{Given: *a.Given, Member: a.Member, Why: a.Why, Wait: a.Wait, Ticket: a.Ticket, Hung: a.Hung}, nil
}

// decode parses a versioned JSON object. It checks the format first, because the rules of this
// version do not apply to later ones.
func decode(body []byte, into any) error {
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(body, &head); err != nil {
		return fmt.Errorf("invalid JSON: %w", err)
	}
	if head.Format != format {
		return fmt.Errorf("unsupported format %d; this node supports format %d", head.Format, format)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return fmt.Errorf("invalid JSON: %w", err)
	}
	return nil
}

// readBody reads a whole body of at most maxBody bytes.
func readBody(body io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(body, maxBody+1))
	switch {
	case err != nil:
		return nil, err
	case len(data) > maxBody:
		return nil, errTooLong
	}
	return data, nil
}

var errTooLong = fmt.Errorf("body is larger than %d bytes", maxBody)

// isJSON reports whether a Content-Type denotes JSON in UTF-8.
func isJSON(contentType string) bool {
	kind, parameters, err := mime.ParseMediaType(contentType)
	charset := parameters["charset"]
	isUTF8 := charset == "" || strings.EqualFold(charset, "utf-8")
	return err == nil && kind == "application/json" && isUTF8
}
