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

// signingKeys holds the keys used to sign requests, following the Standard Webhooks specification.
type signingKeys [][]byte

// readSecrets parses JOBQ_SECRET, and returns no keys if it is unset. An empty value is an error,
// so that a deployment mistake cannot silently disable signing.
func readSecrets() (keys signingKeys, err error) {
	value, set := os.LookupEnv(secretEnvVar)
	malformed := errors.New(secretEnvVar + " must contain space-separated base64 secrets, each " +
		"optionally prefixed with whsec_. To generate one, run: openssl rand -base64 32")
	for _, secret := range strings.Fields(strings.ReplaceAll(value, ",", " ")) {
		key, err := base64.RawStdEncoding.DecodeString(
			strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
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

// sign adds the webhook headers to h, with one signature per key.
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
