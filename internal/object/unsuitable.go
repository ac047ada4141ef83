package object

import "errors"

// Problems that make an object store unsuitable, as found by the Check method of dcs/s3.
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
