// An application of NestJS around the provider of the README.
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { JobsService } from './jobs.service';

@Module({ providers: [JobsService] })
class AppModule {}

NestFactory.createApplicationContext(AppModule).then((app) => app.enableShutdownHooks());
