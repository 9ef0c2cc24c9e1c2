# A Sidekiq application. Each run of a job adds a line to $RUNS.
#
# usage: sidekiq -r jobs.rb     works
#        ruby jobs.rb COUNT     enqueues numbers, some of them with a delay
require "sidekiq"

Sidekiq.options[:poll_interval_average] = 1

class RecordJob
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV["RUNS"], "#{number}\n", mode: "a")
  end
end

ARGV[0].to_i.times { |number| RecordJob.perform_in(number % 10 == 0 ? 1 : 0, number) } unless Sidekiq.server?
