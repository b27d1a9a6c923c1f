// Adds multi-host URLs and target_session_attrs, which libpq supports but pg does not.

import type { ClientConfig } from 'pg';
import { URLSearchParams } from 'url';

const URL_PATTERN = /^(\w+:\/\/(?:[^/?]*@)?)([^/?]*)([^?]*)\??(.*)$/s;
const HOST_AND_PORT = /^\[?(.*?)\]?(?::(\d+))?$/;

// Expands a URL or pg client configuration into one configuration per host. Also returns whether a
// read-only server is acceptable.
export function expandHosts(database: string | ClientConfig | undefined): {
	configs: ClientConfig[];
	mayBeReadOnly: boolean;
} {
	// In a pool's options, the password is not enumerable, so a spread alone would drop it.
	const config: ClientConfig =
		typeof database === 'string'
			? { connectionString: database }
			: { ...database, password: database?.password };
	const [, prefix, authority, path, query] =
		URL_PATTERN.exec(config.connectionString ?? '') ?? [];
	const params = new URLSearchParams(query);
	const addresses = (authority ?? '').split(',').map((address) => HOST_AND_PORT.exec(address)!);
	const list = (name: 'host' | 'port', column: number) => {
		const inUrl = addresses.some((address) => address[column])
			? addresses.map((address) => decodeURIComponent(address[column] ?? '')).join()
			: undefined;
		const fallback = config[name] ?? process.env[`PG${name.toUpperCase()}`] ?? '';
		return String(params.get(name) ?? inUrl ?? fallback).split(',');
	};
	const hosts = list('host', 1);
	const ports = list('port', 2);
	const configs = hosts.map((host, i) => {
		if (hosts.length === 1) return config;
		const port = ports[ports.length === 1 ? 0 : i] || '5432';
		if (prefix === undefined) return { ...config, host, port: Number(port) };
		params.set('host', host);
		params.set('port', port);
		return { ...config, connectionString: `${prefix}localhost${path}?${params.toString()}` };
	});
	const sessionAttrs = params.get('target_session_attrs') ?? process.env.PGTARGETSESSIONATTRS;
	return { configs, mayBeReadOnly: sessionAttrs === 'any' };
}
