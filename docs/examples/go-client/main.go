// This program is an example client of a Consilium network. It asks for a patient's enrolment, submits her transaction
// and verifies its receipt. docs/guides/integrators/json-rpc.md explains each step, and shows how to run the program.
package main

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
)

const usage = `usage: go-client [flags] COMMAND

  request   Create the keys if they do not exist, and print a request for their enrolment.
  opt-out   Submit the patient's preferences, and verify and save the receipt.
  verify    Verify a saved receipt, without a connection to a node.
`

const validityMs = 300_000

var (
	nodeURL     = flag.String("node", "http://127.0.0.1:7200/rpc", "the node's JSON-RPC endpoint")
	genesisPath = flag.String("genesis", "demo/genesis.json", "the network's genesis file")
	keysPath    = flag.String("keys", "ada.keys", "the file with the patient's private keys, which is not encrypted")
	receiptPath = flag.String("receipt", "ada.receipt", "the receipt's file")
	trustedHash hexBytes
)

func main() {
	flag.TextVar(&trustedHash, "trusted-header", hexBytes{}, "for verify, the hash of a header that you trust")
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage, "\n")
		flag.PrintDefaults()
	}
	flag.Parse()
	command := map[string]func(genesis) error{"request": request, "opt-out": optOut, "verify": verify}[flag.Arg(0)]
	if command == nil || flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	network, err := readGenesis(*genesisPath)
	if err == nil {
		err = command(network)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// request prints the file that the sponsor's operator passes to `consilium keys enrol --request`.
func request(network genesis) error {
	status, err := fetchStatus(*nodeURL, network)
	if err != nil {
		return err
	}
	if status.Institution == nil {
		return errors.New("the node is an observer, so its status names no sponsor")
	}
	if err := createKeys(); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	signingKey, encryptionKey, err := readKeys()
	if err != nil {
		return err
	}
	proof := enrolmentProof(signingKey, network.ChainID, status.Institution, "patient", encryptionKey)
	return printJSON(map[string]hexBytes{"key": publicKey(signingKey), "encryption_key": encryptionKey, "proof": proof})
}

// optOut opts the patient out of the network's default access policy, and clears her other two preferences.
func optOut(network genesis) error {
	signingKey, _, err := readKeys()
	if err != nil {
		return err
	}
	status, err := fetchStatus(*nodeURL, network)
	if err != nil {
		return err
	}
	operation := []any{"preferences.set", encode(false, true, false)}
	id, transaction := signTransaction(signingKey, network.ChainID, randomBytes(16), status.TipTimeMs+validityMs, operation)
	file, err := commit(*nodeURL, id, transaction)
	if err != nil {
		return err
	}
	// The program believes only the receipt, and not what the node said about the outcome.
	proven, err := verifyReceipt(file, network, nil)
	if err != nil {
		return err
	}
	if proven.Kind != "verdict" || !bytes.Equal(proven.Transaction, id) {
		return errors.New("the receipt is valid, but does not prove this transaction's outcome")
	}
	if proven.Code != "ok" {
		return fmt.Errorf("the ledger rejected the transaction: %s", proven.Code)
	}
	if err := os.WriteFile(*receiptPath, file, 0o600); err != nil {
		return fmt.Errorf("transaction %x took effect, but its receipt was not saved: %w", id, err)
	}
	return printJSON(proven)
}

// verify prints the fact that a saved receipt proves.
func verify(network genesis) error {
	source, err := os.Open(*receiptPath)
	if err != nil {
		return err
	}
	defer source.Close()
	file, err := io.ReadAll(io.LimitReader(source, receiptBytesMax+1))
	if err != nil {
		return err
	}
	proven, err := verifyReceipt(file, network, trustedHash)
	if err != nil {
		return err
	}
	return printJSON(proven)
}

// createKeys saves a new Ed25519 seed and a new X25519 private key. It never replaces an existing file.
func createKeys() error {
	file, err := os.OpenFile(*keysPath, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(randomBytes(64))
	return errors.Join(err, file.Sync(), file.Close())
}

// readKeys returns the private signing key and the public encryption key.
func readKeys() (ed25519.PrivateKey, []byte, error) {
	secrets, err := os.ReadFile(*keysPath)
	if err != nil {
		return nil, nil, err
	}
	if len(secrets) != 64 {
		return nil, nil, fmt.Errorf("%s is not a key file of this program", *keysPath)
	}
	decryptionKey, err := ecdh.X25519().NewPrivateKey(secrets[32:])
	if err != nil {
		return nil, nil, err
	}
	return ed25519.NewKeyFromSeed(secrets[:32]), decryptionKey.PublicKey().Bytes(), nil
}

func randomBytes(length int) []byte {
	random := make([]byte, length)
	if _, err := rand.Read(random); err != nil {
		panic(err)
	}
	return random
}

func printJSON(value any) error { return json.NewEncoder(os.Stdout).Encode(value) }
