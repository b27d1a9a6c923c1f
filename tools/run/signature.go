package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

const secretEnvVar = "JOBQ_SECRET"

// signingKeys are the keys that sign requests as Standard Webhooks says.
type signingKeys [][]byte

// readSecrets returns none if the variable is not set. If it is empty, that is an error, so that a
// mistake in a deployment does not turn the signatures off.
func readSecrets() (keys signingKeys, err error) {
	value, set := os.LookupEnv(secretEnvVar)
	malformed := errors.New(secretEnvVar + " must contain space-separated base64 secrets, each " +
		"optionally prefixed with whsec_. To generate one, run: openssl rand -base64 32")
	for _, secret := range strings.Fields(strings.ReplaceAll(value, ",", " ")) {
		key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
		if err != nil || len(key) == 0 {
			return nil, malformed
		}
		keys = append(keys, key)
	}
	if set && len(keys) == 0 {
		return nil, malformed
	}
	return keys, nil
}

// sign adds a signature for each key to the headers of a request.
func (keys signingKeys) sign(h http.Header, id string, body []byte) {
	if len(keys) == 0 {
		return
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	var signatures []string
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(id + "." + now + "."))
		mac.Write(body)
		signatures = append(signatures, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", now)
	h.Set("Webhook-Signature", strings.Join(signatures, " "))
}
