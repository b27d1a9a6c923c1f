// A NestJS application that uses the provider from doc/frameworks/nestjs.md.
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { JobsService } from './jobs.service';

// The manual says to close pools in this hook, so all jobs must have finished by then.
class Pools {
	onApplicationShutdown() {
		process.exit(0);
	}
}

@Module({ providers: [Pools, JobsService] })
class AppModule {}

NestFactory.createApplicationContext(AppModule).then((app) => app.enableShutdownHooks());
