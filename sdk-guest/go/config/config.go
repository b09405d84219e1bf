// Package config reads the plugin's settings. List config in the imports of avs.toml.
//
// Callbacks that must be deterministic see only the defaults in avs.toml, and not the operator's own values.
package config

import "eigenshift/internal/fault"

// Get returns the value of a setting, and whether it has one.
func Get(key string) (value string, ok bool, err error) {
	if err := fault.Key("config", key); err != nil {
		return "", false, err
	}
	return get(key)
}
