package main

// This file calls a node's JSON-RPC methods.

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	responseBytesMax = 2 * receiptBytesMax
	callTimeout      = time.Minute // A node waits for a transaction for 30 seconds by default.
)

// hexBytes is a byte string that is hexadecimal in JSON. Go uses padded base64 for a plain []byte, as the node does.
type hexBytes []byte

func (value hexBytes) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, value), nil }

func (value *hexBytes) UnmarshalText(text []byte) (err error) {
	*value, err = hex.AppendDecode(nil, text)
	return err
}

type parameters map[string]any

// call sends one request to the node's URL, and decodes the answer's result into `result`.
func call(url, method string, params parameters, result any) error {
	request, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
	if err != nil {
		return err
	}
	client := http.Client{Timeout: callTimeout}
	response, err := client.Post(url, "application/json", bytes.NewReader(request))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: the node answered with HTTP status %s", method, response.Status)
	}
	var answer struct {
		Result json.RawMessage
		Error  *struct{ Message string }
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, responseBytesMax)).Decode(&answer); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	if answer.Error != nil {
		return fmt.Errorf("%s: %s", method, answer.Error.Message)
	}
	return json.Unmarshal(answer.Result, result)
}

type nodeStatus struct {
	ChainID     hexBytes `json:"chain_id"`
	Institution hexBytes `json:"institution"`
	TipTimeMs   uint64   `json:"tip_time_ms"`
}

// fetchStatus returns the node's status, if the node belongs to the genesis file's network.
func fetchStatus(url string, network genesis) (status nodeStatus, err error) {
	if err := call(url, "node.status", parameters{}, &status); err != nil {
		return status, err
	}
	if !bytes.Equal(status.ChainID, network.ChainID) {
		return status, fmt.Errorf("the node at %s belongs to another network than the genesis file", url)
	}
	return status, nil
}

// commit submits a transaction, waits until its outcome is certified, and returns the unverified receipt of that outcome.
func commit(url string, id hexBytes, transaction []byte) ([]byte, error) {
	var submitted struct {
		Results [1]struct{ Error *struct{ Code string } }
	}
	if err := call(url, "transaction.commit", parameters{"transactions": [][]byte{transaction}}, &submitted); err != nil {
		return nil, err
	}
	if refusal := submitted.Results[0].Error; refusal != nil {
		return nil, fmt.Errorf("the node refused the transaction: %s", refusal.Code)
	}
	if err := call(url, "transaction.wait", parameters{"id": id, "certified": true}, &struct{}{}); err != nil {
		return nil, err
	}
	var fetched struct{ Receipt []byte }
	err := call(url, "receipt.get", parameters{"kind": "verdict", "transaction": id}, &fetched)
	return fetched.Receipt, err
}
