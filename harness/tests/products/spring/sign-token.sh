#!/usr/bin/env bash
# Replaces Keycloak. Writes the load's token to token.env, and its public key to token.pub.
set -euo pipefail

encode() { basenc --base64url --wrap 0 | tr -d =; }

key=$(openssl genrsa 2048)
openssl pkey -pubout <<<"$key" >token.pub

header=$(printf '{"alg":"RS256"}' | encode)
claims=$(printf '{"sub":"alice","preferred_username":"alice"}' | encode)
signature=$(printf %s "$header.$claims" | openssl dgst -sha256 -sign <(echo "$key") | encode)
echo "API_TOKEN=$header.$claims.$signature" >token.env
