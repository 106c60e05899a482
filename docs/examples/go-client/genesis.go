package main

// This file reads the genesis file, on which every proof rests.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
)

type genesis struct {
	Format     string
	Network    string
	ChainID    hexBytes `json:"chain_id"`
	TimeMs     uint64   `json:"time_ms"`
	Validators []validator
	Operations []struct {
		Name string
		Body hexBytes
	}
}

// readGenesis reads the file, and checks that its contents give the chain ID that it states.
func readGenesis(path string) (network genesis, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return network, err
	}
	if json.Unmarshal(text, &network) != nil || network.Format != "consilium-genesis/1" {
		return network, fmt.Errorf("%s is not a genesis file", path)
	}
	var operations []any
	for _, operation := range network.Operations {
		operations = append(operations, []any{operation.Name, []byte(operation.Body)})
	}
	contents := encode(formatVersion, network.Network, network.TimeMs, validatorArray(network.Validators), operations)
	if !bytes.Equal(taggedHash("consilium/genesis/1", contents), network.ChainID) {
		return network, fmt.Errorf("the contents of %s do not match its chain ID", path)
	}
	return network, nil
}
