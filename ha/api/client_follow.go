package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

func afterQuery(position string) string { return url.Values{"after": {position}}.Encode() }

// follow reads an event stream until it ends.
func (c *Client) follow(ctx context.Context, where string, tell func(Event) error) error {
	response, err := c.send(ctx, http.MethodGet, where, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxBody)) // the status is enough if this fails
		return statusError(response.StatusCode, text)
	}
	lines := bufio.NewScanner(response.Body)
	lines.Buffer(nil, maxReply)
	for lines.Scan() {
		data, is := bytes.CutPrefix(lines.Bytes(), []byte("data: "))
		if !is {
			continue
		}
		var e Event
		if err := json.Unmarshal(data, &e); err != nil {
			return fmt.Errorf("invalid event: %w", err)
		}
		if err := tell(e); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return cause(ctx, err)
	}
	return errStreamEnded
}
