package exposure

import (
	"encoding/json"
	"maps"
	"reflect"
)

// Values are the values of a cluster-wide configuration, by key.
type Values = map[string]json.RawMessage

// AccessKeys names, for messages, the keys that an unprotected source may not change.
const AccessKeys = "postgres.hba and postgres.parameters"

// Access returns the values that decide who may log in and what the server runs. It is never nil.
func Access(values Values) Values {
	access := Values{}
	for _, key := range []string{"postgres.hba", "postgres.parameters"} {
		if value, isSet := values[key]; isSet {
			access[key] = value
		}
	}
	return access
}

// WithAccess returns a copy of values in which access replaces the result of Access.
func WithAccess(values, access Values) Values {
	result := Values{}
	maps.Copy(result, values)
	for key := range Access(values) {
		delete(result, key)
	}
	maps.Copy(result, access)
	return result
}

// SameAccess reports whether Access returns the same for a and b, apart from the JSON's layout.
func SameAccess(a, b Values) bool {
	return maps.EqualFunc(Access(a), Access(b), func(x, y json.RawMessage) bool {
		var left, right any
		return json.Unmarshal(x, &left) == nil && json.Unmarshal(y, &right) == nil && reflect.DeepEqual(left, right)
	})
}
