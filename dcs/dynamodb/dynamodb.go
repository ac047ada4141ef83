// Package dynamodb implements dcs.Store on a single DynamoDB item, using conditional writes and
// strongly consistent reads.
package dynamodb

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/aws"
	"github.com/pghad/pghad/dcs/internal/web"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/timectx"
)

// Config configures a Store. Table and Key are required. Credentials come from the AWS SDK's
// default chain: the environment, the shared files, or the container or instance role.
type Config struct {
	Table        string // its partition key must be the string attribute "name"
	Key          string // value of "name", such as service/orders
	Region       string // defaults to AWS_REGION or the shared configuration
	Endpoint     string // defaults to the region's endpoint
	TLS          *tls.Config
	CurrentRoots func() (*x509.CertPool, error)

	// Calm is the polling interval of watches while the cluster is idle; see object.Config.
	Calm  time.Duration
	Clock clock.Clock // defaults to the real clock
}

// maxSize leaves room for the other attributes within the 400 KB item limit.
const maxSize = 399 << 10

// Store implements dcs.Store on a DynamoDB item.
type Store struct {
	*object.Store
	item *item
}

// Open returns a Store. It loads the AWS configuration but does not access the table.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if cfg.Table == "" || cfg.Key == "" {
		return nil, fmt.Errorf("dynamodb: Table and Key are required: %w", dcs.ErrInvalid)
	}
	signer, err := aws.NewSigner(ctx, cfg.Region)
	if err != nil {
		return nil, fmt.Errorf("dynamodb: %w", err)
	}
	if cfg.Endpoint == "" {
		cfg.Endpoint = "https://" + aws.Host("dynamodb", signer.Region)
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	client, err := web.New(signer.Servers(cfg.Endpoint, cfg.TLS, cfg.CurrentRoots))
	if err != nil {
		return nil, fmt.Errorf("dynamodb: %w", err)
	}
	i := &item{client: client, signer: signer, cfg: cfg}
	store, err := object.Open(object.Config{
		Object: i, Name: "item " + cfg.Key + " of table " + cfg.Table, MaxSize: maxSize, Compress: true, Calm: cfg.Calm, Clock: cfg.Clock,
		Exposure: exposure.Link{Service: "DynamoDB", Addresses: []string{cfg.Endpoint}, Login: true}.Check(),
	})
	if err != nil {
		return nil, err
	}
	return &Store{store, i}, nil
}

// Close implements dcs.Store.
func (s *Store) Close() error {
	defer s.item.client.Close()
	return s.Store.Close()
}

// CreateTable creates the table with on-demand billing if it does not exist, and waits for up to five
// minutes until it is active.
func (s *Store) CreateTable(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, s.item.cfg.Clock, 5*time.Minute, "creating the table")
	defer cancel()
	err := s.item.do(ctx, "CreateTable", map[string]any{
		"TableName": s.item.cfg.Table, "BillingMode": "PAY_PER_REQUEST",
		"KeySchema":            []any{map[string]any{"AttributeName": "name", "KeyType": "HASH"}},
		"AttributeDefinitions": []any{map[string]any{"AttributeName": "name", "AttributeType": "S"}},
	}, nil)
	if err != nil && !strings.Contains(err.Error(), "ResourceInUseException") {
		return fmt.Errorf("create table %s: %w", s.item.cfg.Table, err)
	}
	for {
		var answer struct {
			Table struct {
				TableStatus string `json:"TableStatus"`
			} `json:"Table"`
		}
		err := s.item.do(ctx, "DescribeTable", map[string]any{"TableName": s.item.cfg.Table}, &answer)
		// DescribeTable is eventually consistent, so it may not find a new table at first.
		if err != nil && !strings.Contains(err.Error(), "ResourceNotFoundException") {
			return fmt.Errorf("wait for table %s: %w", s.item.cfg.Table, err)
		}
		if answer.Table.TableStatus == "ACTIVE" {
			return nil
		}
		if err := timectx.Sleep(ctx, s.item.cfg.Clock, time.Second); err != nil {
			return fmt.Errorf("wait for table %s: %w", s.item.cfg.Table, err)
		}
	}
}

// item implements object.Object. Each write gives it a new random version.
type item struct {
	client *web.Client
	signer *aws.Signer
	cfg    Config
}

// errCondition indicates that a conditional write failed.
var errCondition = errors.New("condition failed")

// do calls one DynamoDB API operation.
func (i *item) do(ctx context.Context, operation string, input, output any) error {
	body, err := json.Marshal(input)
	if err != nil {
		return fmt.Errorf("%w: %w", dcs.ErrInvalid, err)
	}
	answer, err := i.client.Do(ctx, web.Request{
		Method: http.MethodPost, Path: "/", Body: body, Sign: i.signer.Sign("dynamodb", body), Reads: operation == "GetItem" || operation == "DescribeTable",
		Header: http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"DynamoDB_20120810." + operation}},
	})
	if err != nil {
		return err
	}
	if answer.Status != http.StatusOK {
		return refusal(answer)
	}
	// An absent item and a successful write both have no data, so a gateway's page must not pass for them.
	var fields map[string]json.RawMessage
	err = json.Unmarshal(answer.Body, &fields)
	if err == nil && output != nil {
		err = json.Unmarshal(answer.Body, output)
	}
	for _, known := range []string{"Item", "Attributes", "ConsumedCapacity", "Table", "TableDescription"} {
		delete(fields, known)
	}
	if err != nil || len(fields) > 0 && answer.Header.Get("X-Amzn-Requestid") == "" {
		return answer.Unrecognized("DynamoDB")
	}
	return nil
}

// refusal returns the error for a rejected request. DynamoDB uses status 400 for most errors.
func refusal(answer web.Answer) error {
	var parsed struct {
		Type    string `json:"__type"`
		Message string `json:"message"`
		Capital string `json:"Message"` // some errors capitalize the field name
	}
	_ = json.Unmarshal(answer.Body, &parsed) // a non-JSON body leaves Type empty
	kind := parsed.Type[strings.LastIndexByte(parsed.Type, '#')+1:]
	if kind != "" {
		answer.Body = []byte(kind + ": " + cmp.Or(parsed.Message, parsed.Capital))
	}
	switch kind {
	case "ConditionalCheckFailedException", "ReplicatedWriteConflictException": // the latter occurs with global tables
		return errCondition
	case "AccessDeniedException", "UnrecognizedClientException", "ExpiredTokenException", "InvalidSignatureException", "MissingAuthenticationTokenException":
		answer.Status = http.StatusForbidden
	case "ProvisionedThroughputExceededException", "ThrottlingException", "RequestLimitExceeded", "ResourceNotFoundException":
		answer.Status = http.StatusServiceUnavailable
		answer.NothingDone = true
	}
	return answer.Refusal()
}

type text struct {
	S string `json:"S"`
}

type binary struct {
	B []byte `json:"B"`
}

// Read implements object.Object.
func (i *item) Read(ctx context.Context) (_ object.Version, _ []byte, err error) {
	defer i.client.Observe("read")(&err)
	var found struct {
		Item *struct {
			Version text   `json:"version"`
			State   binary `json:"state"`
		} `json:"Item"`
	}
	err = i.do(ctx, "GetItem", map[string]any{"TableName": i.cfg.Table, "Key": map[string]any{"name": text{i.cfg.Key}}, "ConsistentRead": true}, &found)
	if err != nil && strings.Contains(err.Error(), "ResourceNotFoundException") {
		return "", nil, fmt.Errorf("%w: table %s does not exist in %s; create it with `pghad store create-table`", dcs.ErrUnavailable, i.cfg.Table, i.signer.Region)
	}
	if err != nil || found.Item == nil {
		return "", nil, err
	}
	return object.Version(found.Item.Version.S), found.Item.State.B, nil
}

// Replace implements object.Object.
func (i *item) Replace(ctx context.Context, old object.Version, content []byte) (_ object.Version, err error) {
	defer i.client.Observe("write")(&err)
	version := rand.Text()
	input := map[string]any{
		"TableName": i.cfg.Table, "Item": map[string]any{"name": text{i.cfg.Key}, "version": text{version}, "state": binary{content}},
		"ConditionExpression": "attribute_not_exists(version)",
	}
	if old != "" {
		input["ConditionExpression"] = "version = :old"
		input["ExpressionAttributeValues"] = map[string]any{":old": text{string(old)}}
	}
	err = i.do(ctx, "PutItem", input, nil)
	if errors.Is(err, errCondition) {
		return "", fmt.Errorf("the item was modified concurrently: %w", dcs.ErrConflict)
	}
	return object.Version(version), err
}
