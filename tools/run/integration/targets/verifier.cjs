// Usage: verifier.cjs PORT SECRET. Responds 204 to correctly signed requests, otherwise 401.
const { createServer } = require('node:http');
const { buffer } = require('node:stream/consumers');
const { Webhook } = require('standardwebhooks');

const [port, secret] = process.argv.slice(2);

createServer(async (request, response) => {
	try {
		new Webhook(secret).verify(await buffer(request), request.headers);
		response.writeHead(204).end();
	} catch (error) {
		response.writeHead(401).end(error.message);
	}
}).listen(port, '127.0.0.1');
