// This program reads guards and contexts as JSON, and prints the decision of Cedar's Go implementation for each.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/cedar-policy/cedar-go"
)

func main() {
	var requests []struct {
		Guard   string
		Context cedar.Record
	}
	if err := json.NewDecoder(os.Stdin).Decode(&requests); err != nil {
		log.Fatal(err)
	}
	for _, one := range requests {
		policies, err := cedar.NewPolicySetFromBytes("guard", []byte(one.Guard))
		if err != nil {
			log.Fatal(err)
		}
		decision, diagnostic := cedar.Authorize(policies, cedar.EntityMap{}, cedar.Request{
			Principal: cedar.NewEntityUID("Party", "sender"),
			Action:    cedar.NewEntityUID("Action", "move"),
			Resource:  cedar.NewEntityUID("Agreement", "this"),
			Context:   one.Context,
		})
		if len(diagnostic.Errors) > 0 {
			fmt.Println("error")
		} else {
			fmt.Println(decision)
		}
	}
}
