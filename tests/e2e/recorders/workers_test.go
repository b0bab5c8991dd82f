// Three copies of this are the packages of `go test`. See ../recorders.rs.
package workers

import (
	"os"
	"strings"
	"testing"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

func TestRecord(t *testing.T) {
	history, err := labrys.Create("../history.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	result := "2"
	if directory, _ := os.Getwd(); strings.HasSuffix(directory, "/a") {
		result = os.Getenv("RESULT")
	}
	for _, value := range []string{"1", "2"} {
		history.Begin("write", "k", value).Ok(value)
	}
	history.Begin("read", "k", nil).Ok(result)
}
