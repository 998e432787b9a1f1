// Package trust gives both load programs the flag -ca.
package trust

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
)

var ca = flag.String("ca", "", "a PEM file: connect with TLS, and trust this CA")

// Config returns the TLS settings of a client, or nil without the flag. Call it after flag.Parse.
func Config() (*tls.Config, error) {
	if *ca == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(*ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	if !config.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s has no certificate", *ca)
	}
	return config, nil
}
