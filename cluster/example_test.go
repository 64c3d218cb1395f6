package cluster_test

import (
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/cluster"
)

// Keys with the same hash tag share a slot, and so a node of a Redis Cluster.
func ExampleSlot() {
	for _, key := range []string{"mail", "{mail}:retries", "video"} {
		fmt.Println(key, cluster.Slot([]byte(key)))
	}
	// Output:
	// mail 4247
	// {mail}:retries 4247
	// video 5275
}

// A new server takes keys from the others, but no key moves between those. The clients can have any
// type; here they are strings.
func ExampleShards() {
	two, err := cluster.NewShards(map[string]string{"a": "client a", "b": "client b"})
	if err != nil {
		log.Fatal(err)
	}
	three, err := cluster.NewShards(map[string]string{"a": "client a", "b": "client b", "c": "client c"})
	if err != nil {
		log.Fatal(err)
	}
	movedTo := map[string]int{}
	for i := range 900 {
		if key := fmt.Append(nil, "job:", i); two.For(key) != three.For(key) {
			movedTo[three.For(key)]++
		}
	}
	fmt.Println(movedTo)
	// Output: map[client c:317]
}
