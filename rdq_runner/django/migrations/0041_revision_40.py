from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0040_revision_39"),)
    operations = (InstallSchema(40),)
