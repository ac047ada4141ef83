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

func TestHost(t *testing.T) {
	t.Parallel()
	for region, want := range map[string]string{
		"eu-central-1":   "s3.eu-central-1.amazonaws.com",
		"us-gov-west-1":  "s3.us-gov-west-1.amazonaws.com",
		"cn-north-1":     "s3.cn-north-1.amazonaws.com.cn",
		"eusc-de-east-1": "s3.eusc-de-east-1.amazonaws.eu",
		"us-isob-east-1": "s3.us-isob-east-1.sc2s.sgov.gov",
	} {
		require.Equal(t, want, Host("s3", region))
	}
}
