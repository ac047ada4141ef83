package s3

import (
	"context"
	"crypto/rand"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/object"
)

const (
	racers = 4 // number of concurrent connections that Check writes on
	rounds = 8
)

// Check verifies that the store honors conditional writes, including concurrent writes on several
// connections, and that the bucket does not have versioning enabled. It uses a temporary object
// next to the cluster's object, and deletes it afterward. The error states whether the store is
// unsuitable or the check could not be completed. Versioning is checked last, so an error about
// versioning implies that the other checks passed.
func (s *Store) Check(ctx context.Context) error {
	probe := *s.file
	probe.path += ".check-" + rand.Text() // other nodes may run the check concurrently
	defer func() { _, _ = probe.do(context.WithoutCancel(ctx), http.MethodDelete, nil, nil) }()
	if err := probe.tryConditions(ctx); err != nil {
		return err
	}
	if err := probe.race(ctx); err != nil {
		return err
	}
	return probe.checkVersioning(ctx)
}

// write is like Replace, but reports throttling as object.ErrTooFew.
func (f *file) write(ctx context.Context, old object.Version, content string) (object.Version, error) {
	version, err := f.Replace(ctx, old, []byte(content))
	if limit := (*throttled)(nil); errors.As(err, &limit) {
		return "", fmt.Errorf("%w: %w", object.ErrTooFew, err)
	}
	return version, err
}

// tryConditions tests sequential conditional writes.
func (f *file) tryConditions(ctx context.Context) error {
	first, err := f.write(ctx, "", "1")
	if err != nil {
		return err
	}
	second, err := f.write(ctx, first, "2")
	if err != nil {
		return err
	}
	for _, old := range []object.Version{"", first} {
		switch _, err := f.write(ctx, old, "3"); {
		case err == nil:
			return object.ErrUnconditional
		case !errors.Is(err, dcs.ErrConflict):
			return err
		}
	}
	now, _, err := f.Read(ctx)
	if err == nil && now != second {
		return object.ErrUnconditional
	}
	return err
}

// race sends concurrent writes with the same condition on separate connections, and verifies that
// at most one succeeds.
func (f *file) race(ctx context.Context) error {
	var writers [racers]file
	for i := range writers {
		client, err := web.New(f.servers)
		if err != nil {
			return err
		}
		defer client.Close()
		writers[i] = *f
		writers[i].client = client
	}
	for round := range rounds {
		base, _, err := f.Read(ctx)
		if err != nil {
			return err
		}
		var errs [racers]error
		var wait sync.WaitGroup
		for i := range writers {
			wait.Go(func() { _, errs[i] = writers[i].write(ctx, base, strconv.Itoa(round*racers+i+10)) })
		}
		wait.Wait()
		won := 0
		for _, err := range errs {
			switch {
			case err == nil:
				won++
			case !errors.Is(err, dcs.ErrConflict):
				return err
			}
		}
		if won > 1 {
			return object.ErrNotAtomic
		}
	}
	return nil
}

// checkVersioning returns object.ErrVersions if the bucket has versioning enabled.
func (f *file) checkVersioning(ctx context.Context) error {
	var versioning struct {
		Status string `xml:"Status"`
	}
	bucket := *f
	bucket.path = f.bucket + "?versioning="
	if err := bucket.readSetting(ctx, &versioning); err != nil {
		return fmt.Errorf("check bucket versioning: %w", err)
	}
	if versioning.Status != "Enabled" {
		return nil
	}
	return object.ErrVersions
}

// readSetting reads a bucket setting.
func (f *file) readSetting(ctx context.Context, setting any) error {
	answer, err := f.do(ctx, http.MethodGet, nil, nil)
	switch {
	case err != nil:
		return err
	case answer.Status == http.StatusNotImplemented,
		answer.Status == http.StatusNotFound && !strings.Contains(string(answer.Body), "NoSuchBucket"):
		return nil // the store does not support this setting
	case answer.Status != http.StatusOK:
		return refusal(answer)
	}
	if err := xml.Unmarshal(answer.Body, setting); err != nil {
		return fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
	}
	return nil
}

// throttled is the error for a write that exceeded a rate limit.
type throttled struct{ error }

func (t *throttled) Unwrap() error { return t.error }
