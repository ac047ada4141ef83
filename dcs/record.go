package dcs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
)

// Record stores a value of type T under one key as a JSON object, with its format version in the
// field "format". T defines the other fields. If T has its own "format" field, that must equal
// Format.
//
// A reader that finds a newer format gets ErrNewer and no value, so that it cannot misinterpret the
// record or drop fields when writing it back. Increment Format for every change that an older
// reader would misinterpret or must not drop. Fields that can safely be ignored need no new format.
// Records with an older format, or none, are decoded into T as they are.
//
//	type config struct {
//		Mode string `json:"mode"`
//	}
//
//	record := dcs.Record[config]{Key: "/service/main/config", Format: 1}
//	seen, err := record.Read(ctx, store)
//	...
//	_, err = record.Write(ctx, store, seen, config{Mode: "sync"})
type Record[T any] struct {
	Key string
	// Format is the version that is written, and the newest that can be read. It must be at least
	// 1.
	Format int
}

// Versioned is a record's value together with its revision, which guards the next write.
type Versioned[T any] struct {
	Key      string
	Value    T
	Format   int      // stored format version; zero if the record has none
	Revision Revision // zero if the key does not exist; Value is then zero too
}

// Exists reports whether the key existed.
func (v Versioned[T]) Exists() bool { return v.Revision != 0 }

// Guard returns a guard that holds if the record has not been written since.
func (v Versioned[T]) Guard() Guard { return At(v.Key, v.Revision) }

// Read reads the record. A missing key is not an error (see Exists), and an empty value decodes to
// the zero Value. Read returns ErrNewer, JSON decoding errors, and the errors of Store.Get other
// than ErrNotFound.
func (r Record[T]) Read(ctx context.Context, s Store) (Versioned[T], error) {
	kv, err := s.Get(ctx, r.Key)
	if errors.Is(err, ErrNotFound) {
		return Versioned[T]{Key: r.Key}, nil
	}
	if err != nil {
		return Versioned[T]{}, fmt.Errorf("read record %s: %w", r.Key, err)
	}
	return r.Decode(kv)
}

// Decode decodes a record from a KV returned by Get, List or Watch. The KV's key need not match
// r.Key.
func (r Record[T]) Decode(kv KV) (Versioned[T], error) {
	value, format, err := decodeJSON[T](kv.Key, kv.Value, r.Format)
	if err != nil {
		return Versioned[T]{}, err
	}
	return Versioned[T]{Key: kv.Key, Value: value, Format: format, Revision: kv.Revision}, nil
}

// Write writes the value if the record is still at the revision in the seen argument and all
// additional guards hold. If seen.Revision is zero, the record must not exist. The key is detached
// from any session.
//
// Write returns the errors of Store.Commit, or ErrInvalid if the value cannot be encoded. After
// ErrConflict, read the record and decide again. After ErrAmbiguous, the write may have been
// applied or may still be, so do not rely on the result of Read until the record has been rewritten
// at that revision.
func (r Record[T]) Write(ctx context.Context, s Store, seen Versioned[T], value T, guards ...Guard) (Versioned[T], error) {
	op, err := r.Op(value)
	if err != nil {
		return Versioned[T]{}, err
	}
	rev, err := s.Commit(ctx, Txn{
		If:   append([]Guard{At(r.Key, seen.Revision)}, guards...),
		Then: []Op{op},
	})
	if err != nil {
		return Versioned[T]{}, fmt.Errorf("write record %s: %w", r.Key, err)
	}
	return Versioned[T]{Key: r.Key, Value: value, Format: r.Format, Revision: rev}, nil
}

// Update reads the record, calls change to compute the new value, and writes it. It retries after
// concurrent writes until ctx is done, so change must have no side effects. An error from change is
// returned as is. Other errors come from Read and Write, except that ErrConflict is returned only
// if one of the additional guards failed.
func (r Record[T]) Update(ctx context.Context, s Store, change func(Versioned[T]) (T, error), guards ...Guard) (Versioned[T], error) {
	for {
		seen, err := r.Read(ctx, s)
		if err != nil {
			return Versioned[T]{}, err
		}
		value, err := change(seen)
		if err != nil {
			return Versioned[T]{}, err
		}
		written, err := r.Write(ctx, s, seen, value, guards...)
		if !errors.Is(err, ErrConflict) {
			return written, err
		}
		if len(guards) > 0 {
			if _, err := s.Commit(ctx, Txn{If: guards}); err != nil {
				return Versioned[T]{}, fmt.Errorf("update record %s: %w", r.Key, asCheck(err))
			}
		}
	}
}

// asCheck converts the error of a guard-only transaction, which cannot have an unknown outcome
// because it writes nothing.
func asCheck(err error) error {
	if errors.Is(err, ErrAmbiguous) {
		return fmt.Errorf("%w: %v", ErrUnavailable, err) //nolint:errorlint // The outcome is not ambiguous for the caller.
	}
	return err
}

// Op returns the operation that writes value, for use in a larger transaction together with
// Versioned.Guard. Errors wrap ErrInvalid.
func (r Record[T]) Op(value T) (Op, error) {
	if r.Format < 1 {
		return Op{}, fmt.Errorf("record %s: format %d is invalid, the minimum is 1: %w", r.Key, r.Format, ErrInvalid)
	}
	data, err := json.Marshal(value)
	if err != nil {
		return Op{}, fmt.Errorf("record %s: encode %T: %w: %w", r.Key, value, ErrInvalid, err)
	}
	var head struct {
		Format *int `json:"format"`
	}
	if !isObject(data) || json.Unmarshal(data, &head) != nil {
		return Op{}, fmt.Errorf("record %s: %T must encode to a JSON object whose format field is a number: %w", r.Key, value, ErrInvalid)
	}
	switch {
	case head.Format == nil:
		data = withFormat(data, r.Format)
	case *head.Format != r.Format:
		return Op{}, fmt.Errorf("record %s: the value has format %d, but the record has format %d: %w", r.Key, *head.Format, r.Format, ErrInvalid)
	}
	return Op{Key: r.Key, Value: data}, nil
}

// withFormat inserts the format as the first field of a JSON object produced by json.Marshal.
func withFormat(object []byte, format int) []byte {
	members := object[1:]
	head := fmt.Sprintf(`{"format":%d`, format)
	if !bytes.Equal(members, []byte("}")) {
		head += ","
	}
	return append([]byte(head), members...)
}

// DecodeJSON decodes a record without a Store. Empty data yields the zero T. If data is an object
// whose "format" field is greater than the newest argument, the error wraps ErrNewer. The where
// argument names the record in error messages.
func DecodeJSON[T any](where string, data []byte, newest int) (T, error) {
	value, _, err := decodeJSON[T](where, data, newest)
	return value, err
}

func decodeJSON[T any](where string, data []byte, newest int) (value T, format int, err error) {
	if len(data) == 0 {
		return value, 0, nil
	}
	if isObject(data) {
		var head struct {
			Format int `json:"format"`
		}
		if err := json.Unmarshal(data, &head); err != nil {
			return value, 0, fmt.Errorf("record %s: %w", where, err)
		}
		if head.Format > newest {
			return value, head.Format, fmt.Errorf("record %s: %w: format %d, this version reads up to %d; upgrade this node",
				where, ErrNewer, head.Format, newest)
		}
		format = head.Format
	}
	var decoded T
	if err := json.Unmarshal(data, &decoded); err != nil {
		return value, format, fmt.Errorf("record %s: %w", where, err)
	}
	return decoded, format, nil
}

// isObject reports whether data starts like a JSON object.
func isObject(data []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) }
