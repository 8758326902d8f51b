profile: small
