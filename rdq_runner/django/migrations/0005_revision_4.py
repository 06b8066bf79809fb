from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0004_revision_3"),)
    operations = (InstallSchema(4),)
