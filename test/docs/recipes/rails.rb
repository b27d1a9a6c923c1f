# The config/environment.rb of a Rails application that uses the adapter in doc/frameworks/rails.md.
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "#{ENV["RECIPE"]}/jobq_adapter"

ENV["DATABASE_URL"] = "postgresql:///rails"

class Shop < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = ENV["RECIPE"]
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.active_job.queue_adapter = JobqAdapter.new
end
Shop.initialize!

class Current < ActiveSupport::CurrentAttributes
  attribute :tenant
end

class Mark < ActiveJob::Base
  VALUE = { "longer" => "a\0b", "a" => 1e22 }.freeze

  retry_on IOError, wait: 0

  def perform(kind, value = nil)
    raise "not in the executor" unless Rails.application.executor.active?

    case kind
    when "exact"
      mark(kind) if value.inspect == VALUE.inspect && provider_job_id.is_a?(Integer)
    when "retry"
      mark("retry-#{executions}")
      raise IOError if executions == 1
    when "tenant"
      mark("tenant-#{Current.tenant || "none"}")
      Current.tenant = "acme"
    when "dead"
      raise "no luck"
    when "hang"
      attempt = JobqAdapter.query("SELECT attempt FROM jobq.job($1)", provider_job_id)["attempt"]
      # Run the first attempt past its initial lease, to prove that the heartbeat extends it.
      sleep 0.1 until attempt > 1 || JobqAdapter.query(<<~SQL, provider_job_id)
        SELECT 1 FROM jobq.job($1) WHERE started_at < now() - interval '4 s' AND state = 'active'
      SQL
      mark("hang-#{attempt}")
      sleep if attempt == 1
    else
      mark(kind)
    end
  end

  def mark(text) = JobqAdapter.query("INSERT INTO marks (mark) VALUES ($1)", text)
end

# Sends its worker SIGTERM, and waits until the adapter reports that, as a continuation would.
class Shutdown < Mark
  queue_as :shutdown

  def perform
    mark("shutdown-running") unless self.class.queue_adapter.stopping?
    Process.kill("TERM", Process.pid)
    sleep 0.05 until self.class.queue_adapter.stopping?(self)
    mark("shutdown-stopping")
  end
end

def enqueue_jobs
  ActiveRecord::Base.transaction do
    Mark.perform_later("rolled-back")
    raise ActiveRecord::Rollback
  end
  raise "no id" unless Mark.perform_later("exact", Mark::VALUE).provider_job_id

  { "c" => 5, "a" => -5, "b" => 0 }.each { |name, n| Mark.set(priority: n).perform_later("rank-#{name}") }
  %w[tenant tenant retry dead].each { |kind| Mark.perform_later(kind) }
  Mark.set(wait: 1.hour, queue: "other").perform_later("later")
  Mark.set(priority: 100).perform_later("hang")
end
