// A real OpenID Connect provider on loopback, with accounts and keys that a test can change.
import { constants, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";
import { freePort } from "./cluster.mjs";

// These characters must be escaped in HTTP Basic authentication.
const SECRET = "a+secret:with/100%";

export function newKey(alg = "RS256") {
  const kind = alg === "ES256" ? ["ec", { namedCurve: "P-256" }] : ["rsa", { modulusLength: 2048 }];
  return { alg, kid: randomUUID(), key: generateKeyPairSync(...kind).privateKey };
}

// The provider's own pages load fonts from the internet, so all of them are replaced.
const page = (body) => `<!doctype html><title>Provider</title>${body}`;
const formPage = (id) => (context, form) => {
  context.body = page(`${form}<button form="op.${id}">Confirm</button>`);
};

function configuration({ accounts, redirects, keys }) {
  const client = (client_id, more) => ({ client_id, client_secret: SECRET, ...more });
  const grant_types = ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"];
  const lifetimes = ["AccessToken", "ClientCredentials", "DeviceCode", "Grant", "IdToken", "Interaction", "Session"];
  return {
    clients: [
      client("ferromq", { grant_types, redirect_uris: redirects }),
      client("robot", { grant_types: ["client_credentials"], response_types: [] }),
    ],
    jwks: { keys: keys.map(({ key, ...rest }) => ({ ...key.export({ format: "jwk" }), ...rest })) },
    cookies: { keys: [SECRET] },
    pkce: { required: () => true },
    ttl: Object.fromEntries(lifetimes.map((name) => [name, 900])),
    claims: { email: ["email", "email_verified"], profile: ["groups"] },
    extraTokenClaims: (_, token) => (token.clientId === "robot" ? { groups: accounts.robot } : undefined),
    findAccount: (_, sub) =>
      accounts[sub] && {
        accountId: sub,
        claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: accounts[sub] }),
      },
    renderError: (context, error) => {
      context.body = error;
    },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        getResourceServerInfo: () => ({ scope: "", audience: "ferromq", accessTokenFormat: "jwt" }),
      },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: formPage("deviceInputForm"),
        userCodeConfirmSource: formPage("deviceConfirmForm"),
        successSource: (context) => {
          context.body = page("The device is signed in.");
        },
      },
    },
  };
}

async function interact(provider, accounts, request, response) {
  if (request.method === "GET") {
    response.setHeader("content-type", "text/html");
    return response.end(page('<form method="post"><input name="account" aria-label="Account"></form>'));
  }
  const accountId = new URLSearchParams(await text(request)).get("account");
  const grant = new provider.Grant({ accountId, clientId: "ferromq" });
  grant.addOIDCScope("openid email profile");
  const result = accounts[accountId]
    ? { login: { accountId }, consent: { grantId: await grant.save() } }
    : { error: "access_denied", error_description: "the account is disabled" };
  await provider.interactionFinished(request, response, result);
}

/** `accounts` maps names to groups. The provider listens after `start`, which also applies new `keys` and `redirects`. */
export async function newProvider(accounts, tls) {
  const port = await freePort();
  // For a browser, this is another site than the console at 127.0.0.1.
  const issuer = `${tls ? "https" : "http"}://localhost:${port}`;
  let server;
  return {
    issuer,
    accounts,
    redirects: [],
    keys: ["RS256", "PS256", "ES256"].map(newKey),
    keyRequests: 0,
    /** The grants of the token requests that named the client both in the header and in the form. */
    namedTwice: [],
    settings: {
      oidcIssuer: issuer,
      oidcClientId: "ferromq",
      oidcClientSecret: SECRET,
      oidcNameClaim: "email,client_id",
    },
    async start() {
      await this.stop();
      const provider = new Provider(issuer, configuration(this));
      provider.on("grant.success", ({ headers, oidc: { body } }) => {
        if (headers.authorization && body.client_id) this.namedTwice.push(body.grant_type);
      });
      const serve = provider.callback();
      server = (tls ? createTlsServer(tls) : createServer()).on("request", (request, response) => {
        if (request.url === "/jwks") this.keyRequests++;
        response.setHeader("connection", "close");
        if (request.url.startsWith("/interaction/")) interact(provider, accounts, request, response);
        else serve(request, response);
      });
      await once(server.listen(port, "127.0.0.1").unref(), "listening");
    },
    async stop() {
      if (!server?.listening) return;
      server.close().closeAllConnections();
      await once(server, "close");
    },
    /** Requests a token for the service account `robot`. */
    async serviceToken() {
      const response = await fetch(`http://127.0.0.1:${port}/token`, {
        method: "POST",
        headers: { authorization: `Basic ${btoa(`robot:${encodeURIComponent(SECRET)}`)}` },
        body: new URLSearchParams({ grant_type: "client_credentials", resource: "urn:ferromq" }),
      });
      return (await response.json()).access_token;
    },
    /** Signs a token directly, so that it can have claims that the provider would not issue. */
    token(name, changes = {}, { key, ...header } = this.keys[0]) {
      const exp = Math.round(Date.now() / 1000) + 900;
      const claims = {
        iss: issuer,
        aud: "ferromq",
        exp,
        email: `${name}@example.com`,
        groups: accounts[name],
        ...changes,
      };
      const signed = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
      const padding = header.alg === "PS256" && { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: 32 };
      return `${signed}.${sign("sha256", Buffer.from(signed), { key, dsaEncoding: "ieee-p1363", ...padding }).toString("base64url")}`;
    },
  };
}
