// An ordinary Vendure worker. Only config.js knows about jobq.
'use strict';

const { bootstrapWorker } = require('@vendure/core');
const config = require('./config');

bootstrapWorker(config).then((worker) => worker.startJobQueue());
