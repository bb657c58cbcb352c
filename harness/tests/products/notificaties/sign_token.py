"""Prints the load's token. It is issued at the start of virtual time, and is valid for an hour."""

import jwt
import yaml

with open("app/docker/setup_configuration/data.yaml") as file:
    client = yaml.safe_load(file)["vng_api_common_credentials"]["items"][0]

claims = {"iss": client["identifier"], "client_id": client["identifier"], "iat": 1767225600}
print("API_TOKEN=" + jwt.encode(claims, client["secret"], algorithm="HS256"))
