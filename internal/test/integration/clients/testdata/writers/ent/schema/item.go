// Package schema is the input of ent's code generator.
package schema

import (
	"entgo.io/ent"
	"entgo.io/ent/schema/field"
)

type Item struct{ ent.Schema }

func (Item) Fields() []ent.Field { return []ent.Field{field.String("writer"), field.Int64("n")} }
