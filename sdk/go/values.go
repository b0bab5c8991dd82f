package labrys

import (
	"encoding/json"
	"reflect"
	"sort"
	"strconv"
)

// visitedLimit is the number of parts of an input and an output that are looked at. They may point to anything.
const visitedLimit = 1 << 16

var errorType = reflect.TypeOf((*error)(nil)).Elem()

// valueList is a JSON array of the numbers and strings in an operation, from which `labrys` learns which operations belong together.
type valueList struct {
	text    []byte
	visited int
}

func appendValues(text []byte, op *entry) []byte {
	list := valueList{text: append(text, '[')}
	list.add(reflect.ValueOf(op.Input), hashedDepth)
	// This separates the input from the output, and ends the list without a comma.
	list.text = append(list.text, "null,"...)
	list.add(reflect.ValueOf(op.Output), hashedDepth)
	return append(list.text, "null]"...)
}

func (list *valueList) add(value reflect.Value, depth int) {
	list.visited++
	switch kind := value.Kind(); {
	case value.CanInt():
		list.text = append(strconv.AppendInt(list.text, value.Int(), 10), ',')
	case value.CanUint():
		list.text = append(strconv.AppendInt(list.text, int64(value.Uint()), 10), ',')
	case value.CanFloat():
		list.addText(strconv.FormatFloat(value.Float(), 'g', -1, 64))
	case kind == reflect.Bool:
		list.text = append(strconv.AppendBool(list.text, value.Bool()), ',')
	case kind == reflect.String:
		list.addText(value.String())
	case kind == reflect.Invalid || depth == 0 || list.visited > visitedLimit || value.Type().Implements(errorType):
		list.text = append(list.text, "null,"...)
	case kind == reflect.Slice && value.Type().Elem().Kind() == reflect.Uint8:
		list.addText(string(value.Bytes()))
	case kind == reflect.Interface:
		list.add(value.Elem(), depth)
	case kind == reflect.Pointer:
		list.add(value.Elem(), depth-1)
	case kind == reflect.Struct:
		for i := 0; i < value.NumField(); i++ {
			list.add(value.Field(i), depth)
		}
	case kind == reflect.Slice || kind == reflect.Array:
		for i := 0; i < value.Len(); i++ {
			list.add(value.Index(i), depth-1)
		}
	case kind == reflect.Map:
		list.addEntries(value, depth-1)
	}
}

func (list *valueList) addText(text string) {
	quoted, _ := json.Marshal(text) // Every string can be encoded.
	list.text = append(append(list.text, quoted...), ',')
}

// addEntries sorts the entries, so that the search is the same each time.
func (list *valueList) addEntries(entries reflect.Value, depth int) {
	var texts []string
	for entry := entries.MapRange(); entry.Next(); {
		start := len(list.text)
		list.add(entry.Key(), depth)
		list.add(entry.Value(), depth)
		texts, list.text = append(texts, string(list.text[start:])), list.text[:start]
	}
	sort.Strings(texts)
	for _, text := range texts {
		list.text = append(list.text, text...)
	}
}
