// The root module for main.ts in doc/frameworks/nestjs.md.
import { Module } from '@nestjs/common';

@Module({})
export class AppModule {}
