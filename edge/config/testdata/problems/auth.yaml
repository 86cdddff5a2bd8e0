- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users } }
- apiVersion: grayfed/v1
  kind: Authenticator
  metadata: { name: sso }
  spec:
    jwt: { issuer: "https://id.test", audiences: [api], jwks_url: "http://id.test/keys", algorithms: [HS256, none] }
    claims_to_headers: { a: X-Forwarded-For, b: x_release.tag, c: Content-Length, d: Cookie, e: X-Mail, f: x-mail, "https://id.test/g": "a b" }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: empty }, spec: {} }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: public }, spec: { jwt: { any_issuer: true, any_audience: true, jwks_file: /etc/keys.json } } }
- { id: mistyped, path: /1, upstream: users, auth: sos }
- { id: commented-out, path: /2, upstream: users, auth: }
- { id: empty, path: /3, upstream: users, auth: {} }
- { id: both, path: /4, upstream: users, auth: { any: [sso], all: [sso] } }
- { id: list, path: /5, upstream: users, auth: [sso] }
- { id: avoidable, path: /6, upstream: users, auth: { any: [sso], optional: true, scopes: ["a b"], claims: { plan: [] } } }
- { id: variable, path: /7, upstream: users, auth: { any: [sso], expression: "user.admin" } }
- { id: member, path: /8, upstream: users, auth: { any: [sso], expression: "request.mehtod == 'GET'" } }
- { id: type, path: /9, upstream: users, auth: { any: [sso], expression: "request.path" } }
- { id: syntax, path: /10, upstream: users, auth: { any: [sso], expression: "claims.a ==" } }
- { id: regex, path: /11, upstream: users, auth: { any: [sso], expression: "request.path.matches('(')" } }
- { id: limited, path: /12, upstream: users, auth: sso, rate_limit: { rps: 1, key: header X-User-ID }, concurrency_limit: { max: 1, key: [path, header x-mail] } }
- { id: limited-well, path: /13, upstream: users, auth: sso, rate_limit: { rps: 1, key: [claim sub, header X-Device] } }
