package aws

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestWithoutCredentials verifies that missing credentials are reported as such, not as a failed
// metadata lookup.
func TestWithoutCredentials(t *testing.T) {
	t.Parallel()
	err := withoutCredentials(errors.New("failed to refresh cached credentials, no EC2 IMDS role found, operation error ec2imds: GetMetadata"))
	require.ErrorContains(t, err, "no AWS credentials found: set AWS_ACCESS_KEY_ID")
	require.EqualError(t, withoutCredentials(errors.New("profile x not found")), "load AWS credentials: profile x not found")
}
