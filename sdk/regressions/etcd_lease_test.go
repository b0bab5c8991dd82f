// A leader of etcd that resumes after a pause revokes leases that its successor has renewed:
// https://github.com/etcd-io/etcd/issues/15247
package regressions

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	labrys "github.com/labrys-rs/labrys/sdk/go"
)

const ttl = 5 * time.Second

// post calls etcd's JSON gateway about a lease, and returns the seconds that it has left.
func post(t *testing.T, node *labrys.Node, call string, lease int) int {
	t.Helper()
	request := strings.NewReader(fmt.Sprintf(`{"ID": %d, "TTL": %.0f}`, lease, ttl.Seconds()))
	response, err := http.Post("http://"+node.Address+"/v3/lease/"+call, "application/json", request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	type left struct {
		TTL int `json:",string"`
	}
	var reply struct {
		left
		Result left // Of a stream.
	}
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil || response.StatusCode != 200 {
		t.Fatalf("%s: %s, %v", call, response.Status, err)
	}
	return reply.TTL + reply.Result.TTL
}

// renew keeps a lease alive for a while.
func renew(t *testing.T, node *labrys.Node, lease int, duration time.Duration) {
	t.Helper()
	renewals := time.NewTicker(ttl / 10)
	defer renewals.Stop()
	for began := time.Now(); time.Since(began) < duration; <-renewals.C {
		if post(t, node, "keepalive", lease) <= 0 {
			t.Fatalf("lease %d is revoked, although it was renewed in time", lease)
		}
	}
}

func aRenewedLeaseSurvives(t *testing.T, fault func(*labrys.Cluster, ...*labrys.Node) *labrys.Fault) {
	labrys.Run(t, "etcd", func(c *labrys.Cluster) {
		// A leader revokes 16 leases at a time, and the first ones go only into its own log.
		const last = 20
		old := c.WaitForLeader()
		for lease := 1; lease <= last; lease++ {
			post(t, old, "grant", lease)
		}
		// It must look for expired leases before it hears of its successor.
		partition := c.Isolate(old)
		absence := fault(c, old)
		successor := c.WaitForLeader(old)
		renew(t, successor, last, ttl)
		absence.End()
		renew(t, successor, last, ttl/5)
		partition.End()
		// The first revocations time out after 8 s, and it forwards the others to its successor.
		renew(t, successor, last, 10*time.Second)
	}, labrys.Nodes(3), labrys.Option("election-timeout", 1500))
}

func TestWithTheBug(t *testing.T) { aRenewedLeaseSurvives(t, (*labrys.Cluster).Pause) }

func TestControl(t *testing.T) { aRenewedLeaseSurvives(t, (*labrys.Cluster).Kill) }
