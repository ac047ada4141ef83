package testbed

import (
	"context"
	_ "embed" // for dynamodb.py
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dynamodb"
	"github.com/pghad/pghad/dcs/s3"
)

// Ports that MinIO and DynamoDB use on a dedicated host.
const (
	minioPort        = 9000
	minioConsolePort = 9001
	dynamodbPort     = 8000
)

const (
	awsUser     = "tester"
	awsSecret   = "tester-secret"
	awsRegion   = "us-east-1"
	awsResource = "pghad" // name of the bucket and the table
)

// UseTestCredentials replaces the AWS credentials in the environment of this process and its
// children with those of the test stores. It also keeps the AWS SDK from searching for other
// credentials.
var UseTestCredentials = sync.OnceValue(func() error {
	for _, name := range []string{"AWS_PROFILE", "AWS_SESSION_TOKEN"} {
		if err := os.Unsetenv(name); err != nil {
			return fmt.Errorf("set test credentials: %w", err)
		}
	}
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": awsUser, "AWS_SECRET_ACCESS_KEY": awsSecret, "AWS_REGION": awsRegion, "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		if err := os.Setenv(name, value); err != nil {
			return fmt.Errorf("set test credentials: %w", err)
		}
	}
	return nil
})

// newS3 prepares a MinIO server with one bucket.
func newS3(program string, host *Host, cfg StoreConfig) (*objectServer, error) {
	if err := UseTestCredentials(); err != nil {
		return nil, err
	}
	ports, err := host.ports(minioPort, minioConsolePort)
	if err != nil {
		return nil, err
	}
	data := filepath.Join(cfg.Dir, "data")
	if err := os.MkdirAll(filepath.Join(data, awsResource), 0o700); err != nil { // MinIO treats a directory as a bucket
		return nil, fmt.Errorf("create bucket: %w", err)
	}
	return &objectServer{
		endpoint: host.url(ports[0]),
		settings: map[string]any{"bucket": awsResource},
		command: func() *exec.Cmd {
			cmd := exec.Command(program, "server", "--quiet", "--address="+host.at(ports[0]), "--console-address="+host.at(ports[1]), data) //nolint:gosec // installed by the user
			cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+awsUser, "MINIO_ROOT_PASSWORD="+awsSecret, "MINIO_UPDATE=off", "HOME="+cfg.Dir)
			return cmd
		},
		open: func(endpoint, object string) (dcs.Store, error) {
			return s3.Open(context.Background(), s3.Config{Bucket: awsResource, Key: object, Endpoint: endpoint})
		},
	}, nil
}

//go:embed dynamodb.py
var dynamodbProgram []byte

// newDynamoDB prepares a DynamoDB emulator.
func newDynamoDB(program string, host *Host, cfg StoreConfig) (*objectServer, error) {
	if err := UseTestCredentials(); err != nil {
		return nil, err
	}
	ports, err := host.ports(dynamodbPort)
	if err != nil {
		return nil, err
	}
	script, data := filepath.Join(cfg.Dir, "dynamodb.py"), filepath.Join(cfg.Dir, "tables")
	if err := os.WriteFile(script, dynamodbProgram, 0o600); err != nil {
		return nil, fmt.Errorf("prepare DynamoDB: %w", err)
	}
	python := filepath.Join(filepath.Dir(program), "python3") // the interpreter that has moto installed
	open := func(endpoint, object string) (*dynamodb.Store, error) {
		return dynamodb.Open(context.Background(), dynamodb.Config{Table: awsResource, Key: object, Endpoint: endpoint})
	}
	return &objectServer{
		endpoint: host.url(ports[0]),
		settings: map[string]any{"table": awsResource},
		command: func() *exec.Cmd {
			return exec.Command(python, script, host.Address(), strconv.Itoa(ports[0]), data) //nolint:gosec // installed by the user
		},
		open: func(endpoint, object string) (dcs.Store, error) { return open(endpoint, object) },
		ready: func(ctx context.Context, endpoint string) error {
			store, err := open(endpoint, "ready")
			if err != nil {
				return err
			}
			defer store.Close() //nolint:errcheck // cleanup
			return store.CreateTable(ctx)
		},
	}, nil
}
