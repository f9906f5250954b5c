/** Client configurations for this cluster, with credentials and a CA certificate if it needs them. */
import { apiUrl, currentTenant, session } from '../session.svelte';

const CA_COMMENT = '# omit if a public CA signed the certificate';

export const usesTls = (): boolean => location.protocol === 'https:';

export const needsCredentials = (): boolean => session.caller?.needsCredentials ?? false;

export const tenantUrl = (tenant = currentTenant()): string => apiUrl(`t/${encodeURIComponent(tenant)}`).href;

const lines = (...all: (string | false)[]) => all.filter(Boolean).join('\n');

/** The command that creates an API key for the current tenant. */
export function keyCommand(name: string, scope: 'read' | 'write'): string {
  const tenant = currentTenant();
  const argument = /^[\w.-]+$/.test(tenant) ? tenant : `'${tenant.replaceAll("'", "'\\''")}'`;
  return `saturnctl key create ${name} --scope ${scope} --tenant ${argument}`;
}

/** Without `secret`, the configuration reads the API key from a file. */
export function prometheusConfig(secret?: string, tenant = currentTenant()): string {
  const credentials = secret ? `credentials: ${secret}` : 'credentials_file: /etc/prometheus/saturn-key';
  return lines(
    `remote_write:\n  - url: ${tenantUrl(tenant)}/api/v1/write`,
    (Boolean(secret) || needsCredentials()) && `    authorization:\n      ${credentials}`,
    usesTls() && `    tls_config:\n      ca_file: /etc/prometheus/saturn-ca.crt  ${CA_COMMENT}`,
  );
}

/** A command that sends one sample. */
export function curlCommand(): string {
  const words = [
    "curl --data-binary 'my_widgets 42'",
    needsCredentials() && '-H "Authorization: Bearer $SATURN_API_KEY"',
    `'${tenantUrl().replaceAll("'", '%27')}/api/v1/import/prometheus'`,
  ];
  return words.filter(Boolean).join(' ');
}

export function agentConfig(): string {
  return lines(
    `agent:\n  endpoints:\n    - ${tenantUrl()}`,
    needsCredentials() && '  bearer_token_file: /etc/saturn-agent/key',
    usesTls() && `  tls_config:\n    ca_file: /etc/saturn-agent/ca.crt  ${CA_COMMENT}`,
  );
}

export function vmagentFlags(): string {
  return lines(
    `-remoteWrite.url=${tenantUrl()}/api/v1/write`,
    needsCredentials() && '-remoteWrite.bearerTokenFile=/etc/vmagent/saturn-key',
    usesTls() && '-remoteWrite.tlsCAFile=/etc/vmagent/saturn-ca.crt',
  );
}
