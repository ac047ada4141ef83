package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/httpcommand"
)

// maxReply is the maximum size of a response, in bytes.
const maxReply = 8 << 20

// StatusError is an error response from a node. It matches admin.ErrRefused if the request
// definitely changed nothing, and dcs.ErrAmbiguous if the outcome is unknown.
type StatusError struct {
	Status int    // the HTTP status code
	Text   string // the node's error message
	kind   error
}

// Error returns the status code and the node's error message.
func (e *StatusError) Error() string { return fmt.Sprintf("status %d: %s", e.Status, e.Text) }

// Unwrap returns admin.ErrRefused, dcs.ErrAmbiguous, or nil.
func (e *StatusError) Unwrap() error { return e.kind }

// Ask sends a request to one of the endpoints described by OpenAPI. If body is not nil, it is sent
// as JSON. If into is not nil, the response is decoded into it. Only ctx limits the duration,
// because some endpoints do not respond until the operation has finished.
//
//	err := client.Ask(ctx, peer, http.MethodPost, "/restart", map[string]any{"role": "replica"}, nil)
//
// Errors include the URL. An error response is returned as a *StatusError. If a request that
// changes something gets no response, it may still have been executed, and the error matches
// dcs.ErrAmbiguous.
func (c *Client) Ask(ctx context.Context, peer ha.Peer, method, path string, body, into any) error {
	where, err := c.address(peer.APIURL)
	if err != nil {
		return fmt.Errorf("could not contact %s: %w", peer.Name, err)
	}
	response, err := c.send(ctx, method, where+path, body)
	if err != nil {
		return fmt.Errorf("%s %s%s: %w", method, where, path, err)
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	text, err := io.ReadAll(io.LimitReader(response.Body, maxReply))
	switch {
	case err != nil:
		err = markAmbiguous(method, cause(ctx, err))
	case response.StatusCode >= http.StatusMultipleChoices:
		err = statusError(response.StatusCode, text)
	case into != nil:
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("%s %s%s: %w", method, where, path, err)
	}
	return nil
}

func (c *Client) send(ctx context.Context, method, url string, body any) (*http.Response, error) {
	c.renew()
	var content io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, fmt.Errorf("could not encode request body: %w", err)
		}
		content = bytes.NewReader(text)
	}
	request, err := http.NewRequestWithContext(ctx, method, url, content)
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	request.Header.Set("User-Agent", "pghad")
	response, err := c.do(request)
	if err != nil {
		return nil, markAmbiguous(method, cause(ctx, err))
	}
	return response, nil
}

// markAmbiguous marks err as an unknown outcome, unless the request was read-only.
func markAmbiguous(method string, err error) error {
	if method == http.MethodGet || method == http.MethodHead {
		return err
	}
	return fmt.Errorf("%w: %w", dcs.ErrAmbiguous, err)
}

func statusError(status int, text []byte) error {
	var info httpcommand.Failure
	_ = json.Unmarshal(text, &info) // the response may come from another program
	e := &StatusError{Status: status, Text: cmp.Or(info.Error, http.StatusText(status), "unknown")}
	switch info.Outcome {
	case httpcommand.Refused:
		e.kind = admin.ErrRefused
	case httpcommand.Unknown:
		e.kind = dcs.ErrAmbiguous
	case httpcommand.Failed:
	}
	return e
}

// errStreamEnded is returned by Follow when the node closes the stream.
var errStreamEnded = errors.New("the node closed the event stream")

// Follow streams cluster events from a node and passes each event to the tell callback. The after
// argument is the Event.ID of the last event received, or "" if there is no previous event. Follow
// returns when ctx is done, the connection is closed, or the callback returns an error. To resume,
// call Follow again with the last ID received.
func (c *Client) Follow(ctx context.Context, peer ha.Peer, after string, tell func(Event) error) error {
	where, err := c.address(peer.APIURL)
	if err != nil {
		return fmt.Errorf("could not read events from %s: %w", peer.Name, err)
	}
	if err = c.follow(ctx, where+"/events?"+afterQuery(after), tell); err != nil {
		return fmt.Errorf("could not read events from %s at %s: %w", peer.Name, where, err)
	}
	return nil
}
