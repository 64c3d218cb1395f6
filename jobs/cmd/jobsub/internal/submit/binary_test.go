package submit_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

func TestBinaryFormatsAreRefused(t *testing.T) {
	for head, name := range map[string]string{
		"BZh91AY&SY\xc1\xc0\x80\xe2\x00\x00": "bzip2", "\x04\x22\x4d\x18d@\xa7\x06\x00\x00\x80": "lz4", "7z\xbc\xaf\x27\x1c\x00\x04": "7z", "\x28\xb5\x2f\xfd\x04\x58\x31\x00\x00": "zstd",
		"PAR1\x15\x04\x15\x10\x15\x14L\x15\x02\x15\x00\x12\x00\x00": "Parquet", "ORC\n\x0b\n\x03\x00\x00": "ORC", "ARROW1\x00\x00": "Arrow",
		"Obj\x01\x02\x16avro.schema\x90\x4e" + strings.Repeat(" ", 5000): "Avro",
		"PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;":                   "SQL dump", "PRAGMA foreign_keys=OFF;\r\nBEGIN TRANSACTION;": "SQL dump",
		"PGDMP\x01\x0e\x00\x04\x08\x01\x01\x01\x00\x00": "pg_dump", "PGCOPY\n\xff\r\n\x00\x00": "binary COPY", "SQLite format 3\x00\x10\x00\x01\x01\x00@  \x00\x00": "SQLite", "REDIS0010\xfa\x09redis-ver\x067.0.15\xfa\x0aredis-bits\xc0@\xfa\x05": "RDB",
		"\x16\x00\x00\x00\x07_id\x00": "BSON", "a.csv" + strings.Repeat("\x00", 252) + "ustar\x00": "tar",
		"--\n-- PostgreSQL database dump\n--\n": "SQL dump", "-- MySQL dump 10.13  Distrib 8.0\n": "SQL dump",
	} {
		for format := submit.FormatLines; format <= submit.FormatJSON; format++ {
			for _, from := range []int64{1, 3} {
				f := &fake{}
				_, err := run(t, head+"\n1\n2\n3\n", f, submit.Options{Format: format, FromLine: from})
				require.ErrorIs(t, err, submit.ErrNoJobs, name)
				require.ErrorContains(t, err, "as CSV", name)
				require.NotContains(t, err.Error(), "--format")
				require.Empty(t, f.mu.calls)
			}
		}
	}
}

func TestTextThatBeginsLikeABinaryFormatIsRead(t *testing.T) {
	for _, word := range []string{"BZh", "BZh91AY&SY", "PAR1", "PARENT", "ORC", "ORCID", "Object", "ARROW1", "PGDMP", "PGCOPY", "SQLite format 3", "REDIS0010", "PK", "7z", "LZIP", "xڀ"} {
		for format, jobs := range map[submit.Format]int64{submit.FormatLines: 2, submit.FormatTSV: 1} {
			a, err := run(t, word+"\r\né\t\n", &fake{}, submit.Options{Format: format})
			require.NoError(t, err, word)
			require.Equal(t, jobs, a.Answered, word)
		}
	}
}

func TestTextWithAControlCharacterIsNoBinaryFormat(t *testing.T) {
	for _, text := range []string{"PARENT\x01CHILD\né\n", "ORCID,n\na\x01b,1\n", "Obj\x01Name\nb\n"} {
		for format, jobs := range map[submit.Format]int64{submit.FormatLines: 2, submit.FormatCSV: 1} {
			a, err := run(t, text, &fake{}, submit.Options{Format: format})
			require.NoError(t, err, text)
			require.Equal(t, jobs, a.Answered, text)
		}
	}
}

func TestUnknownBinaryDataGetsNoAdviceThatQueuesIt(t *testing.T) {
	for seed := range byte(50) {
		data := make([]byte, 2000)
		_, err := rand.NewChaCha8([32]byte{seed}).Read(data)
		require.NoError(t, err)
		for _, o := range []submit.Options{
			{Format: submit.FormatNDJSON}, {Format: submit.FormatCSV}, {Format: submit.FormatJSON},
			{Format: submit.FormatTSV, Input: submit.Input{Table: submit.Table{Windows1252: true}}},
		} {
			f := &fake{}
			_, err := run(t, "first line\n"+string(data), f, o)
			require.ErrorContains(t, err, "binary data")
			require.NotContains(t, err.Error(), "--")
			require.Empty(t, f.mu.calls)
		}
	}
}

func TestAnArchiveOrDumpGetsNoAdviceThatQueuesIt(t *testing.T) {
	for _, in := range []string{"t.csv\x00\x00\x00id\n1\n\x00\x00", "i\x00\x00\x00\n\x00\x00\x00", "-- MySQL dump 10.13\n--\n"} {
		_, err := run(t, in, &fake{}, submit.Options{Format: submit.FormatCSV})
		require.ErrorIs(t, err, submit.ErrNoJobs)
		require.NotContains(t, err.Error(), "--allow")
	}
}
