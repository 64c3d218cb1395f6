package cluster

var Best = bestTopology
