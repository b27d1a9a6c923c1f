// An application of NestJS around the provider of the README.
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { JobsService } from './jobs.service';

// This hook is where the README closes the pools, so no job may run by then.
class Pools {
	onApplicationShutdown() {
		process.exit(0);
	}
}

@Module({ providers: [Pools, JobsService] })
class AppModule {}

NestFactory.createApplicationContext(AppModule).then((app) => app.enableShutdownHooks());
