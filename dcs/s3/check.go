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

// Problems that Check can report.
var (
	// ErrUnconditional indicates that the store ignores conditional writes.
	ErrUnconditional = errors.New("the store ignores If-Match and If-None-Match, which could result in two leaders; use another store")
	// ErrNotAtomic indicates that the store does not check a condition and write atomically.
	ErrNotAtomic = errors.New("the store accepts several concurrent writes with the same condition, which could result in two leaders; use another store or another version of it")
	// ErrTooFew indicates that the store limits the write rate per object.
	ErrTooFew = errors.New("the store limits the write rate per object, but a cluster writes its object every second; use another store")
	// ErrVersions indicates that the bucket has versioning enabled.
	ErrVersions = errors.New("the bucket has versioning enabled, and three idle nodes write 86,400 versions per day: MinIO rejects writes after 10,000 versions, and AWS bills for each")
)

const (
	racers = 4 // number of concurrent connections that Check writes on
	rounds = 8
)

// Check verifies that the store honors conditional writes, including concurrent writes on several
// connections, and that the bucket does not have versioning enabled. It uses a temporary object
// next to the cluster's object, and deletes it afterward. Errors other than ErrUnconditional,
// ErrNotAtomic, ErrTooFew and ErrVersions mean only that the check could not be completed.
// Versioning is checked last, so ErrVersions implies that the other checks passed.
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

// write is like Replace, but reports throttling as ErrTooFew.
func (f *file) write(ctx context.Context, old object.Version, content string) (object.Version, error) {
	version, err := f.Replace(ctx, old, []byte(content))
	if limit := (*throttled)(nil); errors.As(err, &limit) {
		return "", fmt.Errorf("%w: %w", ErrTooFew, err)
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
			return ErrUnconditional
		case !errors.Is(err, dcs.ErrConflict):
			return err
		}
	}
	now, _, err := f.Read(ctx)
	if err == nil && now != second {
		return ErrUnconditional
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
			return ErrNotAtomic
		}
	}
	return nil
}

// checkVersioning returns ErrVersions if the bucket has versioning enabled.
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
	return ErrVersions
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
