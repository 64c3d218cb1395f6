// .ci/frameworks builds a copy of this module with each version of asynq.
module asynqapp

go 1.27.0
