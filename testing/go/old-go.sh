#!/bin/sh
# Stands in for the Go of Debian 12, which is too old for plugins.
echo "go version go1.19.8 linux/amd64"
